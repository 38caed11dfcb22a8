//! What protection costs while no visitor comes.

use super::TWIN;
use super::table::Table;
use crate::machine::Shell;
use crate::world::World;
use anyhow::bail;
use std::time::{Duration, Instant};

const WATCHED_FOR: Duration = Duration::from_secs(120);
const DAY_SECONDS: f64 = 86_400.0;
const ROLES: [(&str, &str); 3] = [("web1", "holder"), ("web2", "standby"), ("tiny", "witness")];

struct Usage {
    at: Instant,
    /// Of stead's units, and of Docker and systemd, which answer them.
    own_cpu_us: f64,
    /// With the application and the database, which answer the checks.
    all_cpu_us: f64,
    /// Of stead's units. Processes that share a page each count their part.
    memory_kib: f64,
    /// In both directions.
    traffic_bytes: f64,
    written_bytes: f64,
}

/// A server's usage at the start and at the end.
struct Period(Usage, Usage);

pub(super) fn measure(world: &mut World, table: &mut Table) -> anyhow::Result<()> {
    println!("no visitor comes for {WATCHED_FOR:?}");
    let twin = world.machine(TWIN)?.shell()?;
    let (twin_before, mut servers) = (Usage::of(&twin)?, Vec::new());
    for (name, role) in ROLES {
        let server = world.machine(name)?.shell()?;
        servers.push((role, Usage::of(&server)?, server));
    }
    std::thread::sleep(WATCHED_FOR);
    let without = Period(twin_before, Usage::of(&twin)?);
    for (role, before, server) in servers {
        let with = Period(before, Usage::of(&server)?);
        let work = |what: &str| format!("idle {role}: {what}");
        let [own, own_without] = [&with, &without].map(|it| it.per_second(|usage| usage.own_cpu_us) / 1e4);
        // A witness has no Docker, and a standby no application.
        let usual = if role == "holder" { own_without } else { 0.0 };
        table.add(&work("stead, Docker and systemd"), "% of a core", [own, usual], Some(usual + 2.0));
        let all = [&with, &without].map(|it| it.per_second(|usage| usage.all_cpu_us) / 1e4);
        table.add(&work("the whole server"), "% of a core", all, None);
        table.add(&work("memory of stead"), "MB", [with.1.memory_kib * 1_024.0 / 1e6, 0.0], Some(100.0));
        let daily = |bytes| [&with, &without].map(|it| it.per_second(bytes) * DAY_SECONDS / 1e9);
        table.add(&work("traffic"), "GB a day", daily(|usage| usage.traffic_bytes), Some(1.0));
        table.add(&work("disk writes"), "GB a day", daily(|usage| usage.written_bytes), Some(1.0));
    }
    Ok(())
}

impl Usage {
    fn of(server: &Shell) -> anyhow::Result<Self> {
        let (at, printed) = (Instant::now(), server.run(include_str!("usage.sh"))?);
        let numbers: Vec<f64> = printed.lines().map(str::parse).collect::<Result<_, _>>()?;
        let [own_cpu_us, all_cpu_us, memory_kib, traffic_bytes, written_bytes] = numbers[..] else {
            bail!("expected five numbers, got {printed:?}");
        };
        Ok(Self { at, own_cpu_us, all_cpu_us, memory_kib, traffic_bytes, written_bytes })
    }
}

impl Period {
    fn per_second(&self, counter: fn(&Usage) -> f64) -> f64 {
        let Self(before, after) = self;
        (counter(after) - counter(before)) / (after.at - before.at).as_secs_f64()
    }
}
