//! Tracks the addresses that peers connect from, which may differ from the roster, and second machines with a
//! peer's key: a snapshot booted beside its original, or an old machine left on after a migration.
//!
//! The machine that connected first keeps the node's connections. [`super::serving::rollback_check`] keeps
//! the second one from joining.

use crate::id::NodeId;
use crate::limits::CLONE_SEEN_FOR;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use core::net::IpAddr;

#[derive(Debug, Default)]
pub(super) struct PeerAddresses {
    at: BTreeMap<NodeId, IpAddr>,
    copies: BTreeMap<NodeId, (Instant, IpAddr)>,
}

impl PeerAddresses {
    /// Records the source address of a report. Returns whether the node has moved.
    pub(super) fn see(&mut self, node: NodeId, at: Option<IpAddr>) -> bool {
        at.is_some_and(|at| self.at.insert(node, at).is_some_and(|before| before != at))
    }

    /// The address that a node last reported from.
    pub(super) fn of(&self, node: NodeId) -> Option<IpAddr> {
        self.at.get(&node).copied()
    }

    /// Records a second machine with a node's key. Returns whether it is new.
    pub(super) fn record_clone(&mut self, now: Instant, node: NodeId, at: IpAddr) -> bool {
        let before = self.copy_of(now, node);
        self.copies.insert(node, (now, at));
        before != Some(at)
    }

    /// The address of a recently seen second machine.
    pub(super) fn copy_of(&self, now: Instant, node: NodeId) -> Option<IpAddr> {
        self.copies.get(&node).filter(|(seen, _)| now.since(*seen) < CLONE_SEEN_FOR).map(|(_, at)| *at)
    }

    pub(super) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool) {
        self.at.retain(|node, _| belongs(*node));
        self.copies.retain(|node, _| belongs(*node));
    }
}
