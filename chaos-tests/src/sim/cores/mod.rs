//! The cores of whole meshes in virtual time, with everything going wrong that they can tell: what [`crate::vopr`] plays with
//! whole agents, at many times the speed.
//!
//! What lies below a core is a model here. Consensus is a few rules on who hears whom ([`consensus`]), a disk keeps what it
//! was given, the network and the faults are those of `vopr`. So this search finds what cores decide wrongly, and nothing
//! that goes wrong below them.
//!
//! ```text
//! plan of the seed ─▶ faults and orders ─▶ hostile servers are cut off ─▶ a majority heals ─▶ all heal ─▶ nothing moves
//!                     └───────────────────────── rules, after each event ──────────────────────────────┘
//! ```

pub mod agents;
pub mod consensus;
pub mod faults;
pub mod host;
pub mod judge;
pub mod keeping;
pub mod network;
pub mod recovery;
pub mod slander;
mod spares;
pub mod world;

use crate::rng::Rng;
use crate::vopr::fleet::{Found, play_all};
use crate::vopr::outcome::Printed;
use crate::vopr::story::Story;
use crate::vopr::swarm::{Ailment, Fault, Shape, Stop};
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::time::Duration;
use stead_proto::rules::Rule;
use world::World;

/// Which runs.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The seed of the first run; the others follow.
    pub seed: u64,
    /// How many.
    pub seeds: u64,
    /// How long the faults of each go on, in virtual time.
    pub lasts: Duration,
    /// When no further run is begun.
    pub within: Duration,
}

/// Rules that no core keeps if they are switched off, by their names: runs have to notice.
pub const FLAWS: [(&str, Rule); 3] =
    [("no-charter", Rule::Electorate), ("no-neglect", Rule::StalledLeader), ("no-copy", Rule::Copy)];

/// Plays the run of a seed. Signatures have to be those of simulations ([`stead_proto::sign::mock`]), or they are most of the work.
#[must_use]
pub fn play(seed: u64, lasts: Duration, story: Story) -> Printed {
    play_in(World::new(&mut Rng::new(seed), story), seed, lasts)
}

/// What goes wrong beside servers that are set back.
const BESIDE_SET_BACK: [Fault; 10] = [
    Fault::Stop(Stop::Restore),
    Fault::Stop(Stop::Restore),
    Fault::Stop(Stop::PowerLoss),
    Fault::Stop(Stop::Kill),
    Fault::Cut(Shape::One),
    Fault::Cut(Shape::Some),
    Fault::Weather,
    Fault::Ail(Ailment::Halt),
    Fault::Ail(Ailment::FullDisk),
    Fault::Ail(Ailment::Application),
];

/// Plays a run in which servers are set back to old images of their disks.
#[must_use]
pub fn play_set_back(seed: u64, lasts: Duration) -> Printed {
    let mut world = World::new(&mut Rng::new(seed), Story::default());
    world.plan.faults = BESIDE_SET_BACK.to_vec();
    play_in(world, seed, lasts)
}

fn play_in(mut world: World, seed: u64, lasts: Duration) -> Printed {
    let begun = cpu_ms();
    let lasts_ns = u64::try_from(lasts.as_nanos()).unwrap_or(u64::MAX);
    world.go_wrong(lasts_ns);
    world.heal();
    Printed { outcome: world.outcome(seed), cpu_ms: cpu_ms().saturating_sub(begun) }
}

/// Plays many, on all cores; tells after each what was found so far.
///
/// # Errors
/// That the number of cores cannot be told.
pub fn search(search: &Search, progress: impl Fn(&Found) + Sync) -> io::Result<Found> {
    let run = |seed| Ok(play(seed, search.lasts, Story::default()));
    play_all((search.seed, search.seeds), search.within, run, progress)
}

/// What this thread has taken of a core.
fn cpu_ms() -> u64 {
    let cpu = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    u64::try_from(cpu.as_millis()).unwrap_or(u64::MAX)
}
