//! Where the others are connected from: the address at which a server is now, whatever the roster says, and second machines with the
//! key of one: a snapshot that boots beside its original, a migration whose old half was never switched off.
//!
//! A node's connections belong to the machine that was there first. Why a second one takes no part is in [`super::serving::rollback_check`].

use crate::id::NodeId;
use crate::limits::COPY_SEEN_FOR;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use core::net::IpAddr;

/// By node.
#[derive(Debug, Default)]
pub(super) struct PeerAddresses {
    at: BTreeMap<NodeId, IpAddr>,
    copies: BTreeMap<NodeId, (Instant, IpAddr)>,
}

impl PeerAddresses {
    /// A report came over a connection that was opened from there; says whether the node has moved.
    pub(super) fn see(&mut self, node: NodeId, at: Option<IpAddr>) -> bool {
        at.is_some_and(|at| self.at.insert(node, at).is_some_and(|before| before != at))
    }

    /// Where a node reported from last.
    pub(super) fn of(&self, node: NodeId) -> Option<IpAddr> {
        self.at.get(&node).copied()
    }

    /// A second machine with a node's key was there; says whether that is news.
    pub(super) fn see_copy(&mut self, now: Instant, node: NodeId, at: IpAddr) -> bool {
        let before = self.copy_of(now, node);
        self.copies.insert(node, (now, at));
        before != Some(at)
    }

    /// Where one was seen lately.
    pub(super) fn copy_of(&self, now: Instant, node: NodeId) -> Option<IpAddr> {
        self.copies.get(&node).filter(|(seen, _)| now.since(*seen) < COPY_SEEN_FOR).map(|(_, at)| *at)
    }

    pub(super) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool) {
        self.at.retain(|node, _| belongs(*node));
        self.copies.retain(|node, _| belongs(*node));
    }
}
