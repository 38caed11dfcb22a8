//! What an operator was told is carried out stays so (DESIGN §4.2). That no node ever has another entry in its place is
//! `one_history`'s matter; here, that it was applied at all, and that in the end every node has come that far.

use super::one_history::OneHistory;
use stead_proto::id::NodeId;
use stead_proto::state::State;

/// The last place that somebody was told of.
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
            Err(format!("an order was acknowledged as entry {index}, where nobody has applied it"))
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
