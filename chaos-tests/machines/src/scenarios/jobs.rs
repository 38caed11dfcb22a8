//! A service, a timer, a container and a command run on one server at a time, whatever happens to the holder.

use super::{DEPLOY, HOLDER};
use crate::host::{output_of, until};
use crate::image::Image;
use crate::laptop::{Laptop, PATIENCE_SECONDS};
use crate::sites::{SHOP, Site};
use crate::world::World;
use anyhow::{Context as _, ensure};
use std::collections::BTreeMap;
use std::fs;

pub(super) const SITE: Site = SHOP.on(Image::with(
    "shop-with-docker",
    "nginx postgresql python3-django python3-psycopg2 gunicorn docker.io docker-cli busybox-static",
));
const SERVERS: [&str; 2] = ["web1", "web2"];
const JOBS: [&str; 4] = ["worker", "timer", "container", "command"];
const SERVICES: &str = "[service.worker]\nrun = 'holder'\nunit = 'worker'\n\n[service.mail]\nrun = 'holder'\nunit = 'mail.timer'\n\n\
                        [service.queue]\nrun = 'holder'\ncontainer = 'queue'\n";
/// The endpoint then needs a job.
const NEEDED: (&str, &str) = ("services = [\"web\"]", "services = [\"web\", \"worker\"]\nstart = \"once\"");
const FAULTS: usize = 50;
const FAULTS_IF_FROZEN: usize = 20;
const CUT: &str = r#"nft "add table inet cut; add chain inet cut links { type filter hook forward priority 0; }
    add rule inet cut links iifname p$N drop; add rule inet cut links oifname p$N drop""#;

/// After a holder is lost: the lease, the wait for frozen jobs, and their start. In a handover, two jobs need 5 s to stop.
const FROZEN_GAP_MAX: f64 = 7.0;
/// Longer than the lease, and shorter than a permit.
const BREAK: &str = "systemctl kill --kill-whom main --signal STOP stead; sleep 3; systemctl kill --kill-whom main --signal CONT stead";

/// What becomes of the jobs when the lease ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Stopped,
    Frozen,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Move,
    KilledAgent,
    StoppedAgent,
    /// The guard is frozen too.
    FrozenAgent,
    Partition,
    PowerLoss,
}

/// One run of a job. The times are the host's uptime, in seconds.
#[derive(Clone, Copy, Debug)]
struct Run {
    server: &'static str,
    first: f64,
    last: f64,
}

pub(super) fn play(world: &mut World, ending: Ending) -> anyhow::Result<()> {
    let (laptop, _) = SITE.boot(world)?;
    for server in SERVERS {
        world.machine(server)?.shell()?.run(include_str!("jobs.sh"))?;
    }
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    print!("{}", laptop.shell.run("{ stead doctor || true; } | grep 'mail.timer runs on web1 and web2'")?);
    laptop.extend_site(SERVICES)?;
    if ending == Ending::Frozen {
        laptop.edit_site(NEEDED.0, NEEDED.1)?;
    }
    laptop.enter("stead apply site.toml --yes")?;
    laptop.wait_for("stead status")?;
    laptop.enter("stead services")?;
    laptop.wait_for("! ssh web2 pgrep -x beat")?;
    // It requires the worker, which has just been stopped.
    laptop.shell.run("ssh web2 systemctl is-active front")?;
    let begun = uptime()?;
    check_restart(world, &laptop)?;
    if ending == Ending::Frozen {
        check_break(world, &laptop)?;
    }

    let others =
        [Fault::KilledAgent, Fault::StoppedAgent, Fault::FrozenAgent, Fault::Partition, Fault::PowerLoss];
    let count = if ending == Ending::Frozen { FAULTS_IF_FROZEN } else { FAULTS };
    let faults = others.into_iter().flat_map(|fault| [Fault::Move, fault]).cycle().take(count);
    let (mut holder, mut gaps) = ("web1", BTreeMap::new());
    for fault in faults {
        let (since, next) = (uptime()?, if holder == "web1" { "web2" } else { "web1" });
        cause(world, &laptop, fault, holder, next)?;
        wait_for_jobs(world, next, since)?;
        let gap = longest_gap(world, since)?;
        println!("{fault:?} on {holder}: no job ran for {gap:.1} s");
        if ending == Ending::Frozen && !matches!(fault, Fault::Move | Fault::StoppedAgent) {
            ensure!(gap <= FROZEN_GAP_MAX, "the successor has waited too long");
        }
        gaps.entry(fault).and_modify(|longest: &mut f64| *longest = longest.max(gap)).or_insert(gap);
        repair(world, fault, holder)?;
        laptop.wait_for_status(HOLDER, next)?;
        laptop.wait_for(&format!("stead services | grep -c 'queue *{holder} *standby'"))?;
        holder = next;
    }
    longest_gap(world, begun)?;
    println!("{count} faults, and no two runs of a job overlap. The longest gaps, in seconds: {gaps:.1?}");

    println!("the jobs are taken out of site.toml");
    laptop.edit_site(SERVICES, "")?;
    if ending == Ending::Frozen {
        laptop.edit_site(NEEDED.1, NEEDED.0)?;
    }
    laptop.enter("stead apply site.toml --yes")?;
    laptop.wait_for(&format!(
        "ssh {holder} '! ls /etc/systemd/system.control/*/stead.conf && ! systemctl is-active stead-jobs-www'"
    ))?;
    wait_for_jobs(world, holder, uptime()?)
}

/// Neither a restart of the agent and the guard, as by needrestart, nor a start by hand on the standby begins a run.
fn check_restart(world: &mut World, laptop: &Laptop) -> anyhow::Result<()> {
    let since = uptime()?;
    laptop
        .shell
        .run("ssh web1 systemctl restart stead stead-jobs-www; ssh web2 systemctl start worker mail")?;
    wait_for_jobs(world, "web1", since + 8.0)?;
    for job in JOBS {
        ensure!(runs(world, job)?.iter().all(|run| run.first < since), "a new run of the {job} has begun");
    }
    Ok(())
}

/// The holder loses its lease for a moment, and nobody else takes it. Only the command of `if-holder` is ended.
fn check_break(world: &mut World, laptop: &Laptop) -> anyhow::Result<()> {
    laptop.enter("stead drain web2")?;
    let since = uptime()?;
    world.machine("web1")?.shell()?.run(BREAK)?;
    wait_for_jobs(world, "web1", since + 8.0)?;
    for job in ["worker", "timer", "container"] {
        ensure!(runs(world, job)?.iter().all(|run| run.first < since), "the {job} has not gone on");
    }
    ensure!(runs(world, "command")?.iter().any(|run| run.first > since), "the lease has not ended");
    laptop.enter("stead undrain web2")?;
    laptop.wait_for("stead status").map(drop)
}

fn cause(world: &mut World, laptop: &Laptop, fault: Fault, holder: &str, next: &str) -> anyhow::Result<()> {
    let machine = world.machine(holder)?;
    let script = match fault {
        Fault::Move => return laptop.wait_for(&format!("stead move www --to {next}")).map(drop),
        Fault::Partition => return output_of(&mut machine.script(CUT)).map(drop),
        Fault::PowerLoss => return machine.lose_power(),
        Fault::KilledAgent => "systemctl kill --kill-whom main --signal KILL stead",
        Fault::StoppedAgent => "systemctl stop stead",
        Fault::FrozenAgent => "systemctl kill --kill-whom main --signal STOP stead stead-jobs-www",
    };
    machine.shell()?.run(script).map(drop)
}

fn repair(world: &mut World, fault: Fault, server: &str) -> anyhow::Result<()> {
    let machine = world.machine(server)?;
    match fault {
        Fault::Move | Fault::KilledAgent | Fault::FrozenAgent => Ok(()),
        Fault::StoppedAgent => machine.shell()?.run("systemctl start stead").map(drop),
        Fault::Partition => output_of(&mut machine.script("nft delete table inet cut")).map(drop),
        Fault::PowerLoss => machine.boot(),
    }
}

fn wait_for_jobs(world: &mut World, server: &str, since: f64) -> anyhow::Result<()> {
    until(&format!("all jobs run on {server}"), PATIENCE_SECONDS, || {
        JOBS.iter().try_for_each(|job| {
            let is_there = runs(world, job)?.iter().any(|run| run.server == server && run.last > since);
            is_there.then_some(()).with_context(|| format!("the {job} does not"))
        })
    })
}

/// The longest time without a run of some job since then. Fails if two runs overlap.
fn longest_gap(world: &mut World, since: f64) -> anyhow::Result<f64> {
    let mut longest = 0.0_f64;
    for job in JOBS {
        let mut runs = runs(world, job)?;
        // The last sign of life may precede a fault by a moment.
        runs.retain(|run| run.last > since - 0.5);
        runs.sort_by(|one, other| one.first.total_cmp(&other.first));
        for (one, next) in runs.iter().zip(runs.iter().skip(1)).filter(|(_, next)| next.first > since) {
            ensure!(one.last < next.first, "two runs of the {job} overlap: {one:?} and {next:?}");
            longest = longest.max(next.first - one.last);
        }
    }
    Ok(longest)
}

/// Also those of a machine that is switched off.
fn runs(world: &mut World, job: &str) -> anyhow::Result<Vec<Run>> {
    let mut runs = BTreeMap::new();
    for server in SERVERS {
        let text = fs::read_to_string(world.machine(server)?.root.join("var/log/jobs").join(job))
            .unwrap_or_default();
        for (id, at) in text.lines().filter_map(|line| line.split_once(' ')) {
            let at = at.parse()?;
            runs.entry(id.to_owned()).or_insert(Run { server, first: at, last: at }).last = at;
        }
    }
    Ok(runs.into_values().collect())
}

fn uptime() -> anyhow::Result<f64> {
    Ok(fs::read_to_string("/proc/uptime")?.split(' ').next().unwrap_or_default().parse()?)
}
