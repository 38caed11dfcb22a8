//! Puts the results of rebuilds, rollouts and provider checks, which run outside the core, into this node's reports.

use super::Mesh;
use super::event::UpkeepEvent;
use crate::report::upkeep::UpkeepSeen;
use alloc::boxed::Box;

impl Mesh {
    pub(super) fn take_upkeep(&mut self, event: UpkeepEvent) {
        match event {
            UpkeepEvent::Locked(servers) => self.upkeep.locked = servers,
            UpkeepEvent::Rebuild(seen) => self.upkeep.rebuild = seen,
            UpkeepEvent::Configuration(all) => self.upkeep.configuration = all,
        }
        self.reporter.expedite();
    }

    pub(super) fn upkeep_seen(&self) -> Option<Box<UpkeepSeen>> {
        (self.upkeep != UpkeepSeen::default()).then(|| Box::new(self.upkeep.clone()))
    }
}
