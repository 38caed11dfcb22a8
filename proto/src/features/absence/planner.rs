//! Proposes the end of an absence.

use crate::command::Command;
use crate::inventory::Inventory;
use crate::report::Report;
use crate::state::State;
use alloc::vec::Vec;

pub(crate) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Option<Command> {
    let live: Vec<&Report> = inventory.live_reports().collect();
    let is_over = state.is_absence_over(&live);
    is_over.then(|| Command::EndAbsence { reports: inventory.evidence(&state.config.voters), unix_ms })
}
