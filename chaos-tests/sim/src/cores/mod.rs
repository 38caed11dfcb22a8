//! Simulates the protocol cores of whole meshes in virtual time. It is many times faster than
//! `vopr`, which runs whole agents.
//!
//! Everything below a core is a model: consensus is a few reachability rules ([`consensus`]), disks are
//! reliable, and network and faults are those of `vopr`. So this search finds only bugs in the cores'
//! decisions, and in those of the databases' keepers. Each run draws its [`features`].
//!
//! ```text
//! plan from seed ─▶ faults and commands ─▶ hostile servers are isolated ─▶ a majority heals ─▶ all heal ─▶ stable
//!                   └─────────────────────────────── invariants, after each event ──────────────────────────────┘
//! ```

pub mod agents;
mod companions;
pub mod consensus;
pub mod coverage;
pub mod false_accusations;
pub mod faults;
pub mod features;
pub mod host;
pub mod invariants;
mod liar;
mod lies;
pub mod network;
pub mod recovery;
mod second_machine;
mod serving;
mod site;
pub mod state_growth;
mod surroundings;
pub mod world;

use crate::mesh::fleet::{Found, play_all};
use crate::mesh::outcome::Printed;
use crate::mesh::step_log::StepLog;
use crate::mesh::swarm::{Fault, HostFault, Shape, Stop};
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::time::Duration;
use stead_proto::rules::Rule;
use world::World;

#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The seed of the first run; the others follow.
    pub seed: u64,
    /// The number of runs.
    pub seeds: u64,
    /// How long the faults of each go on, in virtual time.
    pub lasts: Duration,
    /// No new run starts after this much real time.
    pub within: Duration,
    /// [`play`] or [`play_with_liar`].
    pub play: fn(u64, Duration, StepLog) -> Printed,
}

/// Planted bugs by name: rules whose absence the search must detect.
pub const FLAWS: [(&str, Rule); 7] = [
    ("no-charter", Rule::Electorate),
    ("no-neglect", Rule::StalledLeader),
    ("no-copy", Rule::Copy),
    ("no-own-word", Rule::OwnWord),
    ("no-proven-answer", Rule::ProvenAnswer),
    ("no-insisting", Rule::Insist),
    ("no-proven-holder", Rule::ProvenHolder),
];

/// Runs one seed. Enable [`stead_proto::sign::mock`] first, or signatures dominate the run time.
#[must_use]
pub fn play(seed: u64, lasts: Duration, step_log: StepLog) -> Printed {
    play_in(World::new(seed, step_log), seed, lasts)
}

/// Runs one seed in which a voter lies in all that it sends.
#[must_use]
pub fn play_with_liar(seed: u64, lasts: Duration, step_log: StepLog) -> Printed {
    let (mut world, begun) = (World::new(seed, step_log), cpu_ms());
    world.run_with_liar(u64::try_from(lasts.as_nanos()).unwrap_or(u64::MAX));
    Printed { outcome: world.outcome(seed), cpu_ms: cpu_ms().saturating_sub(begun) }
}

/// The fault mix of runs with rollbacks.
const ROLLBACK_FAULTS: [Fault; 10] = [
    Fault::Stop(Stop::Restore),
    Fault::Stop(Stop::Restore),
    Fault::Stop(Stop::PowerLoss),
    Fault::Stop(Stop::Kill),
    Fault::Cut(Shape::One),
    Fault::Cut(Shape::Some),
    Fault::LinkQuality,
    Fault::Host(HostFault::Halt),
    Fault::Host(HostFault::FullDisk),
    Fault::Host(HostFault::Application),
];

/// Runs one seed in which servers are restored from old disk images.
#[must_use]
pub fn run_with_rollbacks(seed: u64, lasts: Duration) -> Printed {
    let mut world = World::new(seed, StepLog::default());
    world.plan.faults = ROLLBACK_FAULTS.to_vec();
    play_in(world, seed, lasts)
}

/// Runs one seed with its usual faults, and many restarts that keep their leases.
#[must_use]
pub fn run_with_restarts(seed: u64, lasts: Duration) -> Printed {
    let mut world = World::new(seed, StepLog::default());
    world.restarts_keep_leases = true;
    world.plan.faults.extend([Fault::Stop(Stop::Restart); 4]);
    play_in(world, seed, lasts)
}

/// Runs one seed in which only the holder votes while a server is lost. `None` unless its mesh has three.
#[must_use]
pub fn run_with_last_server(seed: u64, lasts: Duration) -> Option<Printed> {
    let mut world = Some(World::new(seed, StepLog::default())).filter(|world| world.plan.nodes == 3)?;
    world.has_last_server = true;
    world.plan.faults.extend([Fault::Stop(Stop::PowerLoss), Fault::Cut(Shape::One)].repeat(4));
    Some(play_in(world, seed, lasts))
}

fn play_in(mut world: World, seed: u64, lasts: Duration) -> Printed {
    let begun = cpu_ms();
    let lasts_ns = u64::try_from(lasts.as_nanos()).unwrap_or(u64::MAX);
    world.run_faults(lasts_ns);
    world.heal();
    Printed { outcome: world.outcome(seed), cpu_ms: cpu_ms().saturating_sub(begun) }
}

/// Runs many seeds on all CPUs. Calls `progress` after each.
///
/// # Errors
/// If the number of CPUs is unknown.
pub fn search(search: &Search, progress: impl Fn(&Found) + Sync) -> io::Result<Found> {
    let run = |seed| Ok((search.play)(seed, search.lasts, StepLog::default()));
    play_all(search.seed, search.seeds, search.within, run, progress)
}

/// The CPU time of this thread.
fn cpu_ms() -> u64 {
    let cpu = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    u64::try_from(cpu.as_millis()).unwrap_or(u64::MAX)
}
