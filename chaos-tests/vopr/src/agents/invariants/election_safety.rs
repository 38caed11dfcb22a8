//! A node never returns to an older leader. openraft orders leaders by term and ID, so one term may have
//! several. `one_history` checks that they share one log.

use std::collections::{BTreeMap, BTreeSet};
use stead_proto::id::NodeId;

/// All leaders, and the last one that each agent process followed.
#[derive(Debug, Default)]
pub(super) struct ElectionSafety {
    leaders: BTreeSet<(u64, NodeId)>,
    followed: BTreeMap<(NodeId, u64), (u64, NodeId)>,
}

impl ElectionSafety {
    pub(super) fn follows(&mut self, node: (NodeId, u64), leader: (u64, NodeId)) -> Result<(), String> {
        self.leaders.insert(leader);
        let before = self.followed.insert(node, leader).unwrap_or(leader);
        if before <= leader {
            return Ok(());
        }
        let ((term, old), (earlier, older)) = (before, leader);
        Err(format!("{} follows {older} of term {earlier}, after {old} of term {term}", node.0))
    }

    pub(super) fn is_new(&self, leader: (u64, NodeId)) -> bool {
        !self.leaders.contains(&leader)
    }

    pub(super) fn leaders(&self) -> u64 {
        u64::try_from(self.leaders.len()).unwrap_or(u64::MAX)
    }
}
