//! A node that was restored from an image does not join with a vote that all its peers know to be outdated (rule P3).
//!
//! If one peer does not know, the node may join on that peer's word. So what a peer knew before a restart does not count.

use std::collections::{BTreeMap, BTreeSet};
use stead_proto::id::NodeId;
use stead_proto::memory::Memories;

#[derive(Debug, Default)]
pub(super) struct NoRollback {
    /// What each running agent knows of its peers.
    memories: BTreeMap<NodeId, Memories>,
    /// The term of each node's vote at its last start.
    terms: BTreeMap<NodeId, u64>,
    /// The nodes that have not joined since they were restored, with their peers.
    restored: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

impl NoRollback {
    pub(super) fn restored(&mut self, node: NodeId, peers: BTreeSet<NodeId>) {
        self.restored.insert(node, peers);
    }

    pub(super) fn started(&mut self, node: NodeId, term: u64) {
        self.forget(node);
        self.terms.insert(node, term);
    }

    pub(super) fn remembers(&mut self, node: NodeId, memories: &Memories) {
        self.memories.insert(node, memories.clone());
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.memories.remove(&node);
    }

    pub(super) fn joins(&mut self, node: NodeId) -> Result<(), String> {
        let seen = |peer: NodeId| Some(self.memories.get(&peer)?.of(node)?.term);
        let least = self.restored.remove(&node).into_iter().flatten().map(seen).min().flatten();
        match least.zip(self.terms.get(&node)) {
            Some((seen, own)) if seen > *own => Err(format!(
                "{node} joins with a vote of term {own}, but all peers saw it vote in term {seen}"
            )),
            Some(_) | None => Ok(()),
        }
    }
}
