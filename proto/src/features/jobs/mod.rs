//! Jobs: units, containers and commands that run only on the holder of an endpoint.
//!
//! The core issues a *permit*: "this server held the lease at that instant". A *guard* outside the agent runs the jobs while the
//! permit is recent, and stops them otherwise. So they end in time even if the agent is dead or frozen.
//!
//! **Invariant.** The jobs of two servers never overlap, unless a whole server is paused. [`permits`] has the proof.

mod cron_gap;
pub(crate) mod observed;
pub mod permits;
pub(crate) mod planner;
pub mod spec;
pub mod starts;
mod state;
pub mod stores;

use crate::codec::versions::MeshVersion;
use crate::id::Name;
use crate::time::Instant;
use alloc::{collections::BTreeMap, string::String};

/// The first version whose reports tell that no job runs.
pub const SINCE: MeshVersion = MeshVersion(11);
/// The first version in which a server freezes jobs. An earlier agent would never thaw them, and none can come back then.
pub const FREEZE_SINCE: MeshVersion = MeshVersion(20);

/// When the lease of an endpoint with jobs ends on this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseEnd {
    /// It changes nothing once the last end has passed.
    Moves(Instant),
    /// It counts in any case, and so thaws the jobs.
    Is(Instant),
}

/// The time in a move during which cron ran on no server, by this server's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CronGap {
    /// When another server last said that it runs cron.
    pub from: Instant,
    /// When this one first did.
    pub to: Instant,
}

/// What a server has found after it has carried out an [`permits::Order`] for one endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobsSeen {
    /// That of the order.
    pub serial: u64,
    /// Whether no job runs, and none can start without a new permit.
    pub is_idle: bool,
    /// The permit that the previous agent of this boot has left.
    pub inherited: Option<Instant>,
    /// Why a service could not run here, or not only here.
    pub problems: BTreeMap<Name, String>,
    /// For each service that runs: a text that changes when it is started again.
    pub runs: BTreeMap<Name, String>,
    /// Whether the guard freezes the jobs when the lease ends.
    pub freezes: bool,
}
