//! An acknowledged command is never lost: it was applied, and every node eventually reaches its index.
//! `one_history` checks that no node has another entry there.

use super::one_history::OneHistory;
use stead_proto::id::NodeId;
use stead_proto::state::State;

/// Tracks the highest acknowledged index.
#[derive(Debug, Default)]
pub(super) struct AckedNeverLost {
    count: u64,
    last: u64,
}

impl AckedNeverLost {
    pub(super) fn acked(&mut self, index: u64, command: &[u8], history: &OneHistory) -> Result<(), String> {
        (self.count, self.last) = (self.count + 1, self.last.max(index));
        if history.holds(index, command) {
            Ok(())
        } else {
            Err(format!("a command was acknowledged as entry {index}, but no node applied it there"))
        }
    }

    pub(super) fn scan(&self, node: NodeId, state: &State) -> Result<(), String> {
        if state.applied >= self.last {
            Ok(())
        } else {
            Err(format!("{node} ends at entry {}, but {} was acknowledged", state.applied, self.last))
        }
    }

    pub(super) const fn count(&self) -> u64 {
        self.count
    }
}
