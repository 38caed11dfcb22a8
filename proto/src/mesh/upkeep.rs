//! Puts the results of rebuilds, rollouts, disk checks and provider checks, which run outside the core, into this node's
//! reports.

use super::Mesh;
use super::event::UpkeepEvent;
use crate::id::NodeId;
use crate::report::NodeFault;
use crate::report::upkeep::UpkeepSeen;
use crate::time::Instant;
use alloc::boxed::Box;

#[derive(Debug, Default)]
pub(super) struct Upkeep {
    seen: UpkeepSeen,
    /// The disk of a database or of the site's files. Users may find it full while the agent, as root, still has room.
    is_data_full: bool,
    /// Since when that disk or the agent's is full.
    full_since: Option<Instant>,
}

impl Mesh {
    pub(super) fn take_upkeep(&mut self, now: Instant, event: UpkeepEvent) {
        match event {
            UpkeepEvent::Locked(servers) => self.upkeep.seen.locked = servers,
            UpkeepEvent::Rebuild(seen) => self.upkeep.seen.rebuild = seen,
            UpkeepEvent::Configuration(all) => self.upkeep.seen.configuration = all,
            UpkeepEvent::Full(is_full) => self.upkeep.is_data_full = is_full,
        }
        self.track_full_disk(now);
        self.reporter.expedite();
    }

    pub(super) fn track_full_disk(&mut self, now: Instant) {
        let is_full = self.upkeep.is_data_full || self.faults.contains(&NodeFault::DiskFull);
        self.upkeep.full_since = is_full.then(|| self.upkeep.full_since.unwrap_or(now));
    }

    /// Whether this node has a full disk that nobody will free.
    pub(crate) fn is_full(&self) -> bool {
        self.upkeep.full_since.is_some() && self.state.absence.is_some()
    }

    /// The same for a peer, by its fresh report.
    pub(crate) fn reports_full(&self, now: Instant, node: NodeId) -> bool {
        self.reports_at(now, node).is_some_and(|report| report.full_ms().is_some())
    }

    pub(super) fn upkeep_seen(&self, now: Instant) -> Option<Box<UpkeepSeen>> {
        let since = self.upkeep.full_since.filter(|_| self.is_full());
        let full_ms = since.map(|since| u32::try_from(now.since(since).as_ms()).unwrap_or(u32::MAX));
        let seen = UpkeepSeen { full_ms, ..self.upkeep.seen.clone() };
        (seen != UpkeepSeen::default()).then(|| Box::new(seen))
    }
}
