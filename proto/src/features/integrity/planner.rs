//! Baseline updates, and incidents about changed system files.

use super::baseline::FileChange;
use crate::command::Command;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::limits::CHANGES_REPORTED_MAX;
use crate::state::State;
use crate::text::bounded_text;
use alloc::vec::Vec;

pub(crate) fn plan(state: &State, inventory: &Inventory) -> Vec<Command> {
    let offering = inventory.live_reports().filter(|report| state.updated_baseline(report).is_some());
    let offering = offering.map(|report| report.from).filter(|node| !state.is_isolated(*node));
    inventory.evidence(&offering.collect()).into_iter().map(Command::Baseline).collect()
}

pub(crate) fn current(
    state: &State,
    inventory: &Inventory,
    id: NodeId,
    unix_ms: u64,
) -> Vec<(IncidentKind, IncidentText)> {
    let Some(report) = inventory.live_report(id) else { return Vec::new() };
    let (node, mut lines) = (|| state.name_of(id), Vec::new());
    let changes = state.integrity_in(report).map(|seen| seen.changes.as_slice()).unwrap_or_default();
    // A separate incident, so that an open one about other files does not hide a new key.
    for (kind, grants_access) in [(IncidentKind::Access(id), true), (IncidentKind::Integrity(id), false)] {
        if !grants_access
            && state.baselines.is_announced(id, unix_ms)
            && state.incidents.open(&kind).is_none()
        {
            continue;
        }
        let line = |change: &FileChange| IncidentText::FileChanged {
            name: bounded_text(&change.name),
            kind: change.kind,
        };
        let of_kind =
            changes.iter().take(CHANGES_REPORTED_MAX).filter(|change| change.grants_access == grants_access);
        let mut texts: Vec<IncidentText> = of_kind.map(line).collect();
        if !texts.is_empty() {
            texts.push(IncidentText::FilesAdvice { node: node() });
        }
        lines.extend(texts.into_iter().map(|text| (kind.clone(), text)));
    }
    lines
}

/// The closing line of an incident for which [`current`] has no line, or `None` while that is unknown.
pub(crate) fn ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    if !state.site.integrity.enabled {
        return Some(IncidentText::FilesUnwatched);
    }
    let seen = state.integrity_in(inventory.live_report(node)?)?;
    (usize::try_from(seen.count) == Ok(seen.changes.len())).then_some(IncidentText::FilesAsBefore)
}
