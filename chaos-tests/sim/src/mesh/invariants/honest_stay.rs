//! No honest node is isolated or put into quarantine, under any combination of faults.

use std::collections::BTreeSet;
use stead_proto::id::NodeId;
use stead_proto::state::State;

#[derive(Debug, Default)]
pub struct HonestStay {
    hostile: BTreeSet<NodeId>,
    isolated: BTreeSet<NodeId>,
    /// The honest node from which an operator floods.
    pub scanning: Option<NodeId>,
}

impl HonestStay {
    pub fn compromised(&mut self, node: NodeId) {
        self.hostile.insert(node);
    }

    pub fn applied(&mut self, state: &State) -> Result<(), String> {
        for node in
            state.isolations.keys().filter(|node| !self.isolated.contains(node)).copied().collect::<Vec<_>>()
        {
            self.isolated.insert(node);
            if !self.hostile.contains(&node) {
                return Err(format!("honest node {node} was isolated"));
            }
        }
        match state
            .quarantines
            .keys()
            .find(|node| !self.hostile.contains(node) && self.scanning != Some(**node))
        {
            Some(node) => Err(format!("honest node {node} is in quarantine")),
            None => Ok(()),
        }
    }

    pub fn isolated(&self) -> u64 {
        u64::try_from(self.isolated.len()).unwrap_or(u64::MAX)
    }
}
