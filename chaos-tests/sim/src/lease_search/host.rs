//! One simulated host: its clock, its kernel gate's slack, its tmpfs record, its agent.

use crate::rng::Rng;
use std::collections::{BTreeMap, VecDeque};
use stead_proto::config::Confirmation;
use stead_proto::id::NodeId;
use stead_proto::lease::tiebreaker::Tiebreaker;
use stead_proto::lease::{BootId, Lease, Message, Output, Readiness, Record};
use stead_proto::time::Instant;

const MILLION: u64 = 1_000_000;

/// A clock of constant rate since boot.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Local ns per true ms: 990 000 to 1 010 000.
    pub rate: u64,
    /// The true instant at which it showed `base`.
    pub since: u64,
    /// The reading at `since`, in ns.
    pub base: u64,
}

impl Clock {
    /// The reading at the true instant `at`.
    #[must_use]
    pub fn local(&self, at: u64) -> Instant {
        Instant::from_ns(self.base + scale(at.saturating_sub(self.since), self.rate, MILLION))
    }

    /// The true instant, rounded up, at which it shows `local`.
    #[must_use]
    pub fn to_true_time(&self, local: Instant) -> u64 {
        let span = scale(local.as_ns().saturating_sub(self.base), MILLION, self.rate);
        self.since.saturating_add(span).saturating_add(1)
    }
}

fn scale(span: u64, by: u64, of: u64) -> u64 {
    let of = of.max(1);
    (span / of).saturating_mul(by).saturating_add(span % of * by / of)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agent {
    Up,
    /// Holds the outputs of the last call that are not executed yet.
    Paused(VecDeque<Output>),
    Down,
}

#[derive(Clone, Debug)]
pub struct Host {
    pub id: NodeId,
    pub clock: Clock,
    /// How late its gate closes, in ms.
    pub slack_ms: u32,
    /// The present boot.
    pub boot: u8,
    /// When that began, on its clock.
    pub booted: Instant,
    /// The boot of its last agent, on its disk.
    pub stored_boot: u8,
    /// The lease that it asks for, in place of the plan's.
    pub lease_ms: Option<u32>,
    /// Its tmpfs.
    pub record: Option<Record>,
    /// Valid only while the agent is up.
    pub lease: Lease,
    /// Its agent's side of the tiebreaker.
    pub tiebreaker: Tiebreaker,
    /// When the lease starts to need the third vote.
    pub needs_vote_at: Instant,
    /// Overrides `needs_vote_at`, because safety must not depend on that value.
    pub demand: Option<Instant>,
    /// Whether its requests reach the tiebreaker.
    pub reaches_tiebreaker: bool,
    pub agent: Agent,
    /// Raised at each start and stop, so that events for an earlier agent are void.
    pub life: u64,
    /// Raised at each new deadline.
    pub timer: u64,
    /// How many log entries its agent has applied.
    pub applied: usize,
    /// The highest value that `applied` has had.
    pub applied_max: usize,
    pub readiness: Readiness,
    /// The latest report from each node.
    pub reports: BTreeMap<NodeId, Confirmation>,
    /// When it last heard another node, on its own clock.
    pub heard: Instant,
    /// Datagrams that wait for a stopped agent.
    pub backlog: VecDeque<(NodeId, Message)>,
}

#[must_use]
pub const fn boot_id(boot: u8) -> BootId {
    BootId([boot; 16])
}

/// A rate within the bounds, often at one of them.
pub fn draw_rate(rng: &mut Rng, extreme: bool) -> u64 {
    if extreme { rng.pick(&[990_000, 1_010_000]) } else { rng.between(990_000, 1_010_000) }
}
