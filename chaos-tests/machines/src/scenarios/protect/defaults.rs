//! What an operator and his application do with a site that has the settings of `stead protect`. None of it may lose data, or take the
//! site down. Each case runs even if an earlier one has failed, so one run judges a program.

use super::super::HOLDER;
use super::{PROTECT, Scene, cases};
use crate::host::until;
use crate::visitor::{self, Habit};
use crate::world::World;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::time::{Duration, Instant};

struct Case {
    name: &'static str,
    play: fn(&Scene, &mut World) -> anyhow::Result<()>,
}

const CASES: [Case; 8] = [
    Case { name: "a touched file gets its time on the standby", play: touch_a_session },
    Case { name: "a renamed directory leaves nothing behind", play: rename_a_directory },
    Case { name: "a restart keeps unlogged rows", play: restart_with_unlogged_rows },
    Case { name: "a database that a script has stopped stays stopped", play: copy_the_stopped_database },
    Case { name: "maintenance moves nothing", play: turn_maintenance_on },
    Case { name: "the last server is backed up while it writes", play: back_up_the_last_server },
    Case { name: "a reloaded database keeps what it acknowledges", play: reload_the_database },
    Case { name: "an empty database takes no write", play: empty_the_database },
];

const COPIED_WITHIN_SECONDS: u64 = 60;
/// A server on which the application has failed counts as down for five minutes.
const HOME_WITHIN_SECONDS: u64 = 420;
/// Longer than any `patience` that a drill of this site yields.
const MAINTENANCE_FOR: Duration = Duration::from_secs(45);
/// The site waits a minute for an application after the operator's work.
const UNDONE_WITHIN: Duration = Duration::from_secs(100);
/// The pace of a visitor during that time.
const ORDER_EVERY: Duration = Duration::from_secs(1);

const SHARED: &str = "[files.shared]\non = ['web1', 'web2']\npath = '/srv/shared'\n";
const ADD_MAINTENANCE: &str = r#"
    sed -i '/^def front_page/a\    if __import__("os").path.exists("/run/maintenance"): return HttpResponse("Back soon", status=503, headers={"Retry-After": "60"})' /srv/shop/urls.py
    systemctl restart shop"#;
const SQL: &str =
    "PGPASSWORD=shop psql --quiet --tuples-only --no-align --host 127.0.0.1 shop shop --command";
const UNIT: &str = "postgresql@$(ls /etc/postgresql)-main";
/// Its argument has further options for the dump.
const REPLACE_CLUSTER: &str = r#"
    set -e
    cd /
    version=$(ls /etc/postgresql)
    systemctl stop shop
    runuser -u postgres -- pg_dump --create $1 shop > /var/tmp/dump.sql
    pg_dropcluster --stop $version main
    pg_createcluster --start $version main
    runuser -u postgres -- psql --quiet --command "create role shop login password 'shop'" --file /var/tmp/dump.sql
    systemctl start shop"#;
/// Overwrites a large upload ten times a second.
const WRITE_UPLOADS: &str =
    "cd /srv/shop/uploads; runuser -u www-data -- dd if=/dev/urandom of=film bs=1M count=50 status=none
    systemd-run --unit writer --uid www-data --same-dir --property RuntimeMaxSec=10min sh -c \
        'while sleep 0.1; do date +%N | dd of=film bs=1M seek=49 conv=notrunc status=none; done'";

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let scene = Scene::boot(world, &cases::SHOP_BEHIND_NGINX)?;
    scene.web1.run(ADD_MAINTENANCE)?;
    scene.laptop.enter(PROTECT)?;
    for server in ["web1", "web2"] {
        world.machine(server)?.shell()?.run("install -d -o www-data -g www-data /srv/shared")?;
    }
    scene.laptop.extend_site(SHARED)?;
    scene.laptop.enter("stead apply site.toml --yes")?;

    let mut failed = Vec::new();
    for Case { name, play } in CASES {
        scene.bring_home().with_context(|| format!("these cases have failed before: {failed:?}"))?;
        let Err(error) = play(&scene, world) else {
            println!("passed: {name}");
            continue;
        };
        println!("failed: {name}: {error:#}");
        failed.push(name);
        // The next case needs a copy of the database there.
        let _ = scene.laptop.shell.run("stead database replace postgresql --on web1 --yes");
    }
    ensure!(failed.is_empty(), "these cases have failed: {failed:?}");
    Ok(())
}

fn touch_a_session(scene: &Scene, world: &mut World) -> anyhow::Result<()> {
    let web2 = world.machine("web2")?.shell()?;
    scene.web1.run(
        "cd /srv/shared; runuser -u www-data -- sh -c 'echo cart > session; touch -d yesterday session'",
    )?;
    until("it is copied", COPIED_WITHIN_SECONDS, || web2.run("test -s /srv/shared/session"))?;
    scene.web1.run("touch /srv/shared/session")?;
    until("a cleanup there would spare it", COPIED_WITHIN_SECONDS, || {
        web2.run("find /srv/shared/session -mmin -10 | grep .").map(drop)
    })
}

fn rename_a_directory(scene: &Scene, world: &mut World) -> anyhow::Result<()> {
    let web2 = world.machine("web2")?.shell()?;
    scene
        .web1
        .run("cd /srv/shared; runuser -u www-data -- sh -c 'mkdir -p old/empty; echo text > old/page'")?;
    until("it is copied", COPIED_WITHIN_SECONDS, || web2.run("test -s /srv/shared/old/page"))?;
    scene.web1.run("cd /srv/shared; mv old new")?;
    until("the standby has only the new one", COPIED_WITHIN_SECONDS, || {
        web2.run("cd /srv/shared; test -s new/page; test -d new/empty; test ! -e old").map(drop)
    })
}

fn restart_with_unlogged_rows(scene: &Scene, _: &mut World) -> anyhow::Result<()> {
    scene.web1.run(&format!("{SQL} 'create unlogged table baskets as select generate_series(1, 50)'"))?;
    scene.web1.run(&format!("systemctl restart {UNIT}"))?;
    let rows = until("it answers", COPIED_WITHIN_SECONDS, || {
        scene.web1.run(&format!("{SQL} 'select count(*) from baskets'"))
    })?;
    ensure!(rows == "50\n", "{} of 50 rows are left", rows.trim());
    Ok(())
}

fn copy_the_stopped_database(scene: &Scene, _: &mut World) -> anyhow::Result<()> {
    let script = format!(
        "systemctl stop {UNIT}; for _ in $(seq 30); do sleep 1; pg_isready || true; done; systemctl start {UNIT}"
    );
    let said = scene.web1.run(&script)?;
    ensure!(!said.contains("accepting connections"), "the database has run while the script copied it");
    ensure!(scene.laptop.status(HOLDER)? == "web1", "the site has moved");
    Ok(())
}

fn turn_maintenance_on(scene: &Scene, _: &mut World) -> anyhow::Result<()> {
    scene.web1.run("touch /run/maintenance")?;
    let script = format!(
        "while [ $SECONDS -lt {} ]; do curl --silent --max-time 20 --cacert ca/trusted.pem https://www.example.org/ || true; echo; sleep 0.5; done",
        MAINTENANCE_FOR.as_secs()
    );
    let pages = scene.laptop.shell.run(&script)?;
    scene.web1.run("rm /run/maintenance")?;
    let other = pages.lines().find(|page| *page != "Back soon");
    ensure!(other.is_none(), "a visitor has got {other:?} instead of the application's notice");
    Ok(())
}

fn back_up_the_last_server(scene: &Scene, world: &mut World) -> anyhow::Result<()> {
    world.machine("web2")?.lose_power()?;
    scene.web1.run(WRITE_UPLOADS)?;
    let backed_up = until("the standby counts as lost", COPIED_WITHIN_SECONDS, || {
        ensure!(scene.laptop.status("/databases/0/state")? == "unprotected");
        Ok(())
    })
    .and_then(|()| scene.back_up_uploads_on_witness());
    scene.web1.run("systemctl stop writer")?;
    world.machine("web2")?.boot()?;
    backed_up
}

fn reload_the_database(scene: &Scene, _: &mut World) -> anyhow::Result<()> {
    scene.replace_cluster("")?;
    let begun = Instant::now();
    let mut acknowledged = Vec::new();
    while begun.elapsed() < UNDONE_WITHIN {
        let text = format!("after-{}", begun.elapsed().as_millis());
        if scene.order(&text).is_ok() {
            acknowledged.push(text);
        }
        std::thread::sleep(ORDER_EVERY);
    }
    ensure!(scene.laptop.status(HOLDER)? == "web1", "the site has gone back to the standby's database");
    visitor::check_stored(
        &Vec::from_iter(acknowledged.iter().map(String::as_str)),
        scene.case.site,
        &scene.web1,
    )
}

fn empty_the_database(scene: &Scene, world: &mut World) -> anyhow::Result<()> {
    scene.order("before-the-mistake")?;
    scene.replace_cluster("--schema-only")?;
    let mut acknowledged = vec!["before-the-mistake".to_owned()];
    until("the standby serves", HOME_WITHIN_SECONDS, || {
        let text = format!("meanwhile-{}", acknowledged.len());
        let server = scene.order(&text)?;
        acknowledged.push(text);
        ensure!(server == "web2");
        Ok(())
    })?;
    let web2 = world.machine("web2")?.shell()?;
    visitor::check_stored(&Vec::from_iter(acknowledged.iter().map(String::as_str)), scene.case.site, &web2)
}

impl Scene {
    fn bring_home(&self) -> anyhow::Result<()> {
        until("the site is protected on web1", HOME_WITHIN_SECONDS, || {
            ensure!(self.laptop.status("/databases/0/state")? == "protected");
            if self.laptop.status(HOLDER)? != "web1" {
                self.laptop.shell.run("stead move www --to web1")?;
            }
            self.laptop.wait_until_served_by("web1")?;
            ensure!(self.laptop.status("/databases/0/state")? == "protected");
            Ok(())
        })
    }

    /// Returns the server that has taken it.
    fn order(&self, text: &str) -> anyhow::Result<String> {
        let answer = visitor::request(&self.laptop.shell, self.case.site, Habit::ReadsAndWrites, Some(text))?;
        Ok(answer.server)
    }

    /// In a login of the operator.
    fn replace_cluster(&self, dump_options: &str) -> anyhow::Result<()> {
        self.laptop.shell.write("replace.sh", REPLACE_CLUSTER)?;
        self.laptop.shell.run(&format!("ssh web1 bash -s -- {dump_options} < replace.sh")).map(drop)
    }

    fn back_up_uploads_on_witness(&self) -> anyhow::Result<()> {
        let newest = || {
            let backups: Vec<Value> = serde_json::from_str(&self.laptop.status("/backups")?)?;
            let has = |backup: &Value, key, word| backup.get(key).and_then(Value::as_str) == Some(word);
            let backup = backups.iter().find(|it| has(it, "name", "uploads") && has(it, "node", "tiny"));
            backup
                .and_then(|backup| backup.pointer("/newest/unix_ms")?.as_u64())
                .context("it has no snapshot")
        };
        let before = newest()?;
        // It ends with 3, because the lost standby stores none.
        self.laptop.shell.run("timeout 120 stead backup run uploads || true")?;
        ensure!(newest()? > before, "the witness has got no new snapshot");
        Ok(())
    }
}
