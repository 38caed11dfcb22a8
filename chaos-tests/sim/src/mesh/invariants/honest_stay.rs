//! No honest node is isolated, under any combination of faults.

use std::collections::BTreeSet;
use stead_proto::id::NodeId;
use stead_proto::state::State;

#[derive(Debug, Default)]
pub struct HonestStay {
    hostile: BTreeSet<NodeId>,
    isolated: BTreeSet<NodeId>,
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
        Ok(())
    }

    pub fn isolated(&self) -> u64 {
        u64::try_from(self.isolated.len()).unwrap_or(u64::MAX)
    }
}
