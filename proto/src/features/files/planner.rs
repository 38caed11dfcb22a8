//! Incidents about directories.

use crate::id::Name;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;
use alloc::vec::Vec;

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    for name in state.site.files.keys() {
        for report in inventory.reports_of_live(&state.files_servers(name)) {
            lines.extend(report.files.get(name).and_then(|seen| seen.problem.as_deref()).map(|problem| {
                let (node, problem) = (state.name_of(report.from), bounded_text(problem));
                (IncidentKind::Files(name.clone()), IncidentText::DataProblem { node, problem })
            }));
        }
    }
    lines
}

/// The closing line of an incident for which [`current`] has no line, or `None` until each server has caught up with
/// all others.
pub(crate) fn ending(state: &State, inventory: &Inventory, name: &Name) -> Option<IncidentText> {
    if !state.site.files.contains_key(name) {
        return Some(IncidentText::FilesRemoved);
    }
    let servers = state.files_servers(name);
    let has_all = |node| {
        let seen = inventory.live_report(node).and_then(|report| report.files.get(name));
        seen.is_some_and(|seen| seen.has_all(servers.len()))
    };
    servers.iter().copied().all(has_all).then_some(IncidentText::FilesCopied)
}
