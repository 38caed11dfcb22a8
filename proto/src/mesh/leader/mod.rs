//! What a leader has to do, and when the others reject it.

pub(super) mod due_entries;
pub(super) mod leader_loop;
pub(super) mod leader_transfer;
pub(super) mod replanning;
pub(super) mod stalled_leader;
