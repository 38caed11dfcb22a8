//! Proposes the removal of expired tickets.

use crate::command::Command;
use crate::id::PublicKey;
use crate::inventory::Inventory;
use crate::state::State;
use alloc::vec::Vec;

/// Returns only commands that `apply` will accept.
pub(super) fn plan(state: &State, inventory: &Inventory) -> Vec<Command> {
    let over = |key: &&PublicKey| {
        state.count_ticket_expired(inventory.live_reports(), key) >= state.config.majority()
    };
    let lapse =
        |key: &PublicKey| Command::Lapse { ticket: *key, reports: inventory.evidence(&state.config.voters) };
    state.invitations.keys().filter(over).map(lapse).collect()
}
