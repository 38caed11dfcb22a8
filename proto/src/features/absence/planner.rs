//! Proposes the beginning of a silence, and the end of an absence.

use crate::command::Command;
use crate::inventory::Inventory;
use crate::report::Report;
use crate::state::State;
use alloc::vec::Vec;

pub(crate) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Option<Command> {
    let live: Vec<&Report> = inventory.live_reports().collect();
    let evidence = || {
        let mut nodes = state.config.voters.clone();
        let believed = live.iter().filter(|report| !state.quarantines.contains_key(&report.from));
        nodes.extend(believed.max_by_key(|report| report.login_unix_ms()).map(|report| report.from));
        inventory.evidence(&nodes)
    };
    if state.is_absence_over(&live) {
        return Some(Command::EndAbsence { reports: evidence(), unix_ms });
    }
    state.overdue_incident(&live)?;
    Some(Command::BeginSilence { reports: evidence(), unix_ms })
}
