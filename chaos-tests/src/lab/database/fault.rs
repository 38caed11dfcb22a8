//! The faults of the database lab, and one run with some of them.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use rustix::process::Signal;
use stead_deploy::lab::impairment::Impairment;
use stead_proto::order::Act;

use super::checker::Checker;
use super::{DatabaseLab, Part};
use crate::rng::Rng;

/// Longer than the database's patience, so that the mesh must act.
const LASTS: Duration = Duration::from_secs(3);

/// Each strikes the primary's server, unless it names the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    ServerDies,
    PostgresDies,
    PostmasterDies,
    BackendDies,
    AgentDies,
    RelayDies,
    ServerPauses,
    PostgresPauses,
    AgentPauses,
    ServerIsCutOff,
    LinkIsCut,
    LinkIsCutOneWay,
    PacketsAreLost,
    CopyDies,
    CopyPauses,
    /// The copy's server starts from an image of its database that is some seconds old.
    CopyIsRestored,
    /// A planned switchover.
    EndpointMoves,
}

/// Injects the faults at most `gap` apart, repairs them, and waits until the database is protected again. Returns
/// the longest time without an acknowledged write.
pub fn play(
    lab: &mut DatabaseLab,
    checker: &Checker,
    faults: &[Fault],
    gap: Duration,
) -> anyhow::Result<Duration> {
    let servers = lab.until_protected()?;
    let [primary, copy] = servers;
    if faults.contains(&Fault::CopyIsRestored) {
        while_off(lab, copy, "rm -rf image; cp -a main image")?;
    }
    lab.move_to(primary)?;
    let ready = Instant::now();
    lab.until("all clients write", |_| {
        Ok((0..3).all(|it| checker.first_write(&[it], ready).is_some()).then_some(()))
    })?;
    if faults.contains(&Fault::CopyIsRestored) {
        // The mesh learns of a copy's progress with the primary's next reports.
        lab.until("the image is old", |_| Ok(checker.first_write(&[0, 1, 2], ready + LASTS / 2)))?;
    }
    let begun = Instant::now();
    for fault in faults {
        fault.inject(lab, servers)?;
        std::thread::sleep(gap);
    }
    // One fault must be survived without a repair. Two may cost the majority, or the last copy.
    let (struck, is_single) = (Instant::now(), faults.len() == 1 && faults != [Fault::PacketsAreLost]);
    lab.until("a write succeeds during the fault", |_| {
        let written = checker.first_write(&[0, 1, 2], struck + gap).filter(|_| struck.elapsed() >= LASTS);
        Ok((written.is_some() || !is_single && struck.elapsed() >= LASTS).then_some(()))
    })?;
    repair(lab)?;
    lab.until_protected()?;
    let repaired = Instant::now();
    lab.until("a write succeeds after the repair", |_| Ok(checker.first_write(&[0, 1, 2], repaired)))?;
    Ok(checker.longest_pause(begun))
}

impl Fault {
    fn inject(self, lab: &mut DatabaseLab, [primary, copy]: [usize; 2]) -> anyhow::Result<()> {
        let (here, there) = (lab.mesh.player(primary)?.place, lab.mesh.player(copy)?.place);
        match self {
            Self::ServerDies | Self::CopyDies => {
                let server = if self == Self::CopyDies { copy } else { primary };
                lab.mesh.set_partitioned(server, true)?;
                lab.server(server)?.kill()?;
            }
            Self::PostgresDies => lab.server(primary)?.signal(Part::Postgres, Signal::KILL),
            Self::PostmasterDies => lab.server(primary)?.signal(Part::Postmaster, Signal::KILL),
            Self::BackendDies => lab.server(primary)?.signal(Part::Backend, Signal::KILL),
            Self::AgentDies => lab.server(primary)?.signal(Part::Agent, Signal::KILL),
            Self::RelayDies => lab.server(primary)?.signal(Part::Relay, Signal::KILL),
            Self::ServerPauses => lab.server(primary)?.signal(Part::All, Signal::STOP),
            Self::PostgresPauses => lab.server(primary)?.signal(Part::Postgres, Signal::STOP),
            Self::AgentPauses => lab.server(primary)?.signal(Part::Agent, Signal::STOP),
            Self::CopyPauses => lab.server(copy)?.signal(Part::Postgres, Signal::STOP),
            Self::CopyIsRestored => while_off(lab, copy, "rm -rf main; cp -a image main")?,
            Self::ServerIsCutOff => lab.mesh.set_partitioned(primary, true)?,
            Self::LinkIsCut => lab.mesh.lab.partition(&[&[here], &[there]])?,
            Self::LinkIsCutOneWay => lab.mesh.lab.cut(there, here)?,
            Self::PacketsAreLost => {
                let (impairment, mut rng) =
                    (Impairment { lost_ppm: 300_000, ..Impairment::default() }, Rng::new(1));
                lab.mesh.lab.set_impairment(here, impairment, move || rng.bits())?;
            }
            Self::EndpointMoves => {
                let act = Act::Move { endpoint: "www".parse()?, to: lab.mesh.player(copy)?.id };
                // An earlier fault may have stopped the mesh.
                let _refused = lab.mesh.order(2, act);
            }
        }
        Ok(())
    }
}

/// Runs a script on a server's disk between a kill and a boot.
fn while_off(lab: &mut DatabaseLab, server: usize, script: &str) -> anyhow::Result<()> {
    lab.server(server)?.kill()?;
    let disk = lab.mesh.player(server)?.directory().join("database");
    let status = std::process::Command::new("sh").args(["-ec", script]).current_dir(disk).status()?;
    anyhow::ensure!(status.success(), "{script}: {status}");
    lab.server(server)?.boot()
}

fn repair(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    lab.mesh.lab.heal_all()?;
    for (server, node) in lab.servers.iter_mut().zip(&lab.mesh.players) {
        lab.mesh.lab.clear_impairment(node.place)?;
        server.signal(Part::All, Signal::CONT);
        server.boot()?;
    }
    Ok(())
}
