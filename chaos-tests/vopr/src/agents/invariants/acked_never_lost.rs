//! An acknowledged command is never lost: it was applied, no node applies another one in its place, and every node eventually
//! reaches its index.

use super::one_history::OneHistory;
use std::collections::BTreeMap;
use stead_proto::id::NodeId;
use stead_proto::state::State;

/// The acknowledged commands by index.
#[derive(Debug, Default)]
pub(super) struct AckedNeverLost(BTreeMap<u64, Vec<u8>>);

impl AckedNeverLost {
    pub(super) fn acked(&mut self, index: u64, command: &[u8], history: &OneHistory) -> Result<(), String> {
        self.0.entry(index).or_insert_with(|| command.to_vec());
        if history.holds(index, command) {
            Ok(())
        } else {
            Err(format!("a command was acknowledged as entry {index}, but no node applied it there"))
        }
    }

    pub(super) fn applied(&self, node: NodeId, index: u64, command: &[u8]) -> Result<(), String> {
        if self.0.get(&index).is_none_or(|acked| acked == command) {
            Ok(())
        } else {
            Err(format!("{node} applied another command in place of the acknowledged entry {index}"))
        }
    }

    pub(super) fn scan(&self, node: NodeId, state: &State) -> Result<(), String> {
        match self.0.keys().next_back() {
            Some(last) if state.applied < *last => {
                Err(format!("{node} ends at entry {}, but {last} was acknowledged", state.applied))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn count(&self) -> u64 {
        u64::try_from(self.0.len()).unwrap_or(u64::MAX)
    }
}
