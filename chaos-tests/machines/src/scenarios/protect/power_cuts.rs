//! A visitor writes each order to every kind of store, and the holder loses power, again and again. No store may lose more than
//! `stead status` has said just before. A loss is the time from the oldest answer whose order is missing until the cut.

use super::super::HOLDER;
use super::{PROTECT, Scene, cases};
use crate::host::until;
use crate::visitor::{Habit, Visitor};
use crate::world::World;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const CUTS: u32 = 10;
/// Right after a server has returned, `stead status` names so long a time that any loss would pass.
const SAID_MAX: Duration = Duration::from_secs(20);
const SETTLES_WITHIN_SECONDS: u64 = 420;
/// Each look takes processor time from the servers.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// Each cut comes so much later than the last, which spreads them over the rhythm of the copies.
const PAUSE_STEP: Duration = Duration::from_millis(550);

struct Store {
    /// As the application prints it.
    name: &'static str,
    /// The `kind` of its section in `stead status --json`. A database server has none.
    kind: Option<&'static str>,
}

const STORES: [Store; 7] = [
    Store { name: "postgresql", kind: None },
    Store { name: "mariadb", kind: None },
    Store { name: "redis", kind: Some("redis") },
    Store { name: "uploads", kind: Some("mirror") },
    Store { name: "uploaded-sqlite", kind: Some("mirror") },
    Store { name: "path", kind: Some("directory") },
    Store { name: "sqlite", kind: Some("sqlite") },
];

/// `stead protect` writes no such sections.
const SECTIONS: &str = r#"
[files.shared]
on = ["web1", "web2"]
path = "/srv/shared"

[files.counters]
on = ["web1", "web2"]
sqlite = "/srv/counters/orders.db"
"#;
const MAKE_DIRECTORIES: &str = "install -d -o www-data -g www-data /srv/shared /srv/counters";
const MAKE_DATABASE: &str = "cd /srv/counters
    runuser -u www-data -- sqlite3 new.db 'pragma journal_mode = wal; create table orders (text)'; mv new.db orders.db";

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::ALL_STORES)?;
    scene.laptop.enter(PROTECT)?;
    let web2 = world.machine("web2")?.shell()?;
    cases::remove_what_is_not_the_site(&web2)?;
    web2.run(MAKE_DIRECTORIES)?;
    scene.web1.run(&[MAKE_DIRECTORIES, MAKE_DATABASE].join("\n"))?;
    scene.laptop.extend_site(SECTIONS)?;
    scene.laptop.edit_site("home = \"web1\"", "")?;
    scene.laptop.enter("stead apply site.toml --yes")?;
    scene.visitor = Visitor::with_habit(&scene.laptop, scene.case.site, Habit::Impatient);

    let mut lost_before = BTreeSet::new();
    let mut understated = Vec::new();
    for cut in 1..=CUTS {
        until("all copies follow closely", SETTLES_WITHIN_SECONDS, || {
            std::thread::sleep(LOOK_EVERY);
            let status = scene.status()?;
            for store in &STORES {
                ensure!(store.said_in(&status)? <= SAID_MAX, "{} is far behind", store.name);
            }
            Ok(())
        })?;
        std::thread::sleep(PAUSE_STEP * cut);
        let status = scene.status()?;
        let holder = status.pointer(HOLDER).and_then(Value::as_str).context("there is no holder")?;
        let cut_at = Instant::now();
        world.machine(holder)?.lose_power()?;

        let successor = scene.visitor.wait_until_served()?;
        let stored = world
            .machine(&successor)?
            .shell()?
            .run("curl --silent --fail --header 'Host: www.example.org' 127.0.0.1:8000/stored")?;
        let stored = BTreeSet::from_iter(stored.lines());
        for store in &STORES {
            let mut loss = Duration::ZERO;
            let mut count = 0;
            for (text, answered_at) in scene.visitor.acknowledged() {
                let line = format!("{} {text}", store.name);
                if !stored.contains(line.as_str()) && lost_before.insert(line) {
                    loss = loss.max(cut_at.saturating_duration_since(answered_at));
                    count += 1;
                }
            }
            let said = store.said_in(&status)?;
            let result = format!(
                "cut {cut} of {holder}: {} has lost {count} in {loss:.1?}; said was {said:.1?}",
                store.name
            );
            println!("{result}");
            if loss > said || (said.is_zero() && count > 0) {
                understated.push(result);
            }
        }
        world.machine(holder)?.boot()?;
    }
    println!("the site has acknowledged {} orders", scene.visitor.acknowledged().count());
    ensure!(understated.is_empty(), "`stead status` has said too little:\n{}", understated.join("\n"));
    Ok(())
}

impl Scene {
    fn status(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.laptop.status("")?)?)
    }
}

impl Store {
    /// Fails if the status says that an unknown part would be lost.
    fn said_in(&self, status: &Value) -> anyhow::Result<Duration> {
        let entries = |key| status.get(key).and_then(Value::as_array).into_iter().flatten();
        let has = |entry: &Value, key, word| entry.get(key).and_then(Value::as_str) == Some(word);
        let Some(kind) = self.kind else {
            let protected = entries("databases").filter(|database| has(database, "state", "protected"));
            ensure!(protected.count() == 2, "a database is not protected");
            return Ok(Duration::ZERO);
        };
        let mut said = None;
        for copy in entries("files").filter(|copy| has(copy, "kind", kind)) {
            let behind_ms =
                copy.get("behind_ms").and_then(Value::as_u64).filter(|_| has(copy, "state", "ok"));
            let behind =
                Duration::from_millis(behind_ms.with_context(|| format!("a copy is not well: {copy}"))?);
            said = said.max(Some(behind));
        }
        said.with_context(|| format!("the site has no section of the kind {kind}"))
    }
}
