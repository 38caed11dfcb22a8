//! Proposes the steps of a sync, and incidents about releases.

use super::{Duty, Ending, Progress};
use crate::command::Command;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{format, vec::Vec};

/// Returns only a command that `apply` will accept.
pub(crate) fn plan(state: &State, inventory: &Inventory) -> Option<Command> {
    state.next_sync_step(&Vec::from_iter(inventory.live_reports()))?;
    let servers = state.trusted().filter(|node| state.is_server(*node)).collect();
    Some(Command::Sync { reports: inventory.evidence(&servers) })
}

pub(crate) fn current(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
) -> Option<(IncidentKind, IncidentText)> {
    let seen =
        inventory.live_report(node)?.release().filter(|_| state.has_release(node) && !state.is_syncing())?;
    let what = match state.release_duty(node) {
        Some(Duty::Equip(release)) => {
            let Progress::Ended(Ending::Failed(why)) = seen.progress(release.index)? else { return None };
            format!("cannot install the approved release: {why}")
        }
        Some(Duty::Store { .. } | Duty::Install { .. }) | None => {
            let comparison = seen.comparison.as_ref().filter(|_| seen.needs_operator())?;
            comparison.describe(&state.name_of(comparison.other))?
        }
    };
    let line = IncidentText::ReleaseProblem { node: state.name_of(node), what: bounded_text(&what) };
    Some((IncidentKind::Release(node), line))
}

/// The closing line, or `None` until `node` has the release of the reference.
pub(crate) fn ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    if !state.has_release(node) {
        return Some(IncidentText::ReleaseUnchecked);
    }
    let comparison = inventory.live_report(node)?.release()?.comparison.as_ref()?;
    comparison.is_same().then(|| IncidentText::ReleaseSame { node: state.name_of(node) })
}
