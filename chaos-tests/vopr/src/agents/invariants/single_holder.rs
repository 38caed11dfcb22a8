//! The gates of two nodes are never open for an endpoint at the same true instant.

use stead_proto::id::NodeId;
use stead_proto::plan::Epoch;
use stead_sim::lease_search::oracle::{Checks, Oracle};

/// Above every machine ID: there are at most 99 node keys, and each node may have a second machine.
const IDS_MAX: usize = 200;

/// Watches all gates.
#[derive(Debug)]
pub(super) struct SingleHolder(Oracle);

impl Default for SingleHolder {
    fn default() -> Self {
        Self(Oracle::new(IDS_MAX, Checks::TwoHolders))
    }
}

impl SingleHolder {
    pub(super) fn opened(&mut self, node: NodeId, now: u64, end: u64) -> Result<(), String> {
        // Gates have no epochs. `lease_search` checks that epochs rise.
        self.0.open(place(node), Epoch::default(), now, end).map_err(|violation| violation.to_string())
    }

    pub(super) fn closed(&mut self, node: NodeId, now: u64) {
        self.0.close(place(node), now);
    }

    pub(super) fn is_open(&self, node: NodeId, now: u64) -> bool {
        self.0.is_open(place(node), now)
    }

    pub(super) fn is_served(&self, now: u64) -> bool {
        (0..IDS_MAX).any(|node| self.0.is_open(node, now))
    }

    pub(super) const fn takeovers(&self) -> u64 {
        self.0.seen.changes
    }
}

fn place(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap_or(usize::MAX)
}
