//! Incidents about backups.

use crate::id::Name;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::limits::INCIDENT_AFTER;
use crate::state::State;
use crate::text::bounded_text;
use alloc::vec::Vec;

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    for name in &state.site.backup_names() {
        let (servers, kind) = (state.backup_servers(name), IncidentKind::Backup(name.clone()));
        for report in inventory.reports_of_live(&servers) {
            let lasting = report.backups.get(name).filter(|seen| seen.is_lasting);
            lines.extend(lasting.and_then(|seen| seen.problem.as_deref()).map(|problem| {
                let (node, problem) = (state.name_of(report.from), bounded_text(problem));
                (kind.clone(), IncidentText::DataProblem { node, problem })
            }));
        }
        if servers.iter().all(|node| inventory.is_lost(*node, INCIDENT_AFTER)) {
            lines.push((kind, IncidentText::BackupWithoutServer));
        }
    }
    lines
}

/// The closing line of an incident for which [`current`] has no line, or `None` until each live server has reported.
pub(crate) fn ending(state: &State, inventory: &Inventory, name: &Name) -> Option<IncidentText> {
    if state.site.servers_of_backup(name).is_none() {
        return Some(IncidentText::BackupRemoved);
    }
    let servers = state.backup_servers(name);
    let mut all = inventory.reports_of_live(&servers).map(|report| report.backups.get(name)).peekable();
    let works = all.peek().is_some() && all.all(|seen| seen.is_some_and(|seen| seen.newest.is_some()));
    works.then_some(IncidentText::BackupWorks)
}
