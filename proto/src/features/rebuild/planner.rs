//! Proposes the steps of rebuilds, and their incidents.

use super::RebuildStage;
use crate::command::Command;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::report::Report;
use crate::state::State;
use crate::text::bounded_text;
use alloc::vec::Vec;

/// One step at a time, because a step may void the next one. `apply` will accept it.
pub(crate) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Option<Command> {
    let live: Vec<&Report> = inventory.live_reports().collect();
    let unfinished = state.rebuilds.iter().filter(|rebuild| !rebuild.stage.has_ended());
    let mut subjects = unfinished.map(|rebuild| rebuild.old.id).chain(state.members.keys().copied());
    let old = subjects.find(|old| state.next_rebuild_step(*old, &live).is_some())?;
    let new = state.rebuild_of(old).and_then(|rebuild| rebuild.stage.server());
    let nodes = state.config.voters.iter().copied().chain(state.builder()).chain(new).chain([old]).collect();
    Some(Command::Rebuild { old, reports: inventory.evidence(&nodes), unix_ms })
}

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    for rebuild in state.rebuilds.iter().filter(|rebuild| !rebuild.stage.has_ended()) {
        let actor = rebuild.stage.server().or(state.builder());
        let Some(report) = actor.and_then(|node| inventory.live_report(node)) else { continue };
        let (kind, node) = (IncidentKind::Rebuild(rebuild.old.id), state.name_of(report.from));
        if let Some(why) = rebuild.seen_in(report).and_then(|seen| seen.problem.as_ref()) {
            lines.push((kind, IncidentText::RebuildDelayed { node, why: bounded_text(why) }));
        } else if let (RebuildStage::Joined(_), Some(what)) = (rebuild.stage, state.lack(rebuild, report)) {
            lines.push((kind, IncidentText::RebuildWaits { node, what: what.into() }));
        }
    }
    lines
}

/// The last step closes the incident. A line that is committed after that step opens another one.
pub(crate) fn ending(state: &State, old: NodeId) -> Option<IncidentText> {
    state.rebuild_of(old).is_none().then_some(IncidentText::RebuildEnded)
}
