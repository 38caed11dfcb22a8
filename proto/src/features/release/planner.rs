//! Proposes the steps of a sync, and incidents about releases.

use super::rehearsal::Verdict;
use super::{Duty, Ending, Progress};
use crate::command::Command;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{format, string::String, vec::Vec};

/// Returns only a command that `apply` will accept.
pub(crate) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Option<Command> {
    if let Some(report) = inventory.live_reports().find(|report| state.grants_wish_of(report, unix_ms)) {
        return Some(Command::Follow { report: inventory.evidence(&[report.from].into()).pop()?, unix_ms });
    }
    state.next_sync_step(&Vec::from_iter(inventory.live_reports()))?;
    let servers = state.trusted().filter(|node| state.is_server(*node)).collect();
    Some(Command::Sync { reports: inventory.evidence(&servers) })
}

pub(crate) fn current(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
) -> Vec<(IncidentKind, IncidentText)> {
    let problem = |kind: IncidentKind, what: String| {
        (kind, IncidentText::ReleaseProblem { node: state.name_of(node), what: bounded_text(&what) })
    };
    let all = [
        difference(state, inventory, node).map(|what| problem(IncidentKind::Release(node), what)),
        older(state, inventory, node).map(|what| problem(IncidentKind::OlderRelease(node), what)),
        failed_rehearsal(state, inventory, node).map(|what| problem(IncidentKind::Rehearsal(node), what)),
    ];
    all.into_iter().flatten().collect()
}

fn difference(state: &State, inventory: &Inventory, node: NodeId) -> Option<String> {
    let seen =
        inventory.live_report(node)?.release().filter(|_| state.has_release(node) && !state.is_syncing())?;
    match state.release_duty(node) {
        Some(Duty::Equip(release)) => {
            let Progress::Ended(Ending::Failed(why)) = seen.progress(release.index)? else { return None };
            Some(format!("cannot install the approved release: {why}"))
        }
        Some(Duty::Store { .. } | Duty::Install { .. } | Duty::InstallKept { .. }) | None => {
            let comparison = seen.comparison.as_ref().filter(|_| seen.needs_operator())?;
            let mut changes =
                State::changes_among([comparison.other, node].map(|it| inventory.live_report(it)));
            let Some((changed, change)) = changes.next().filter(|_| comparison.problem.is_none()) else {
                return comparison.describe(&state.name_of(comparison.other));
            };
            let (other, name) = (state.name_of(comparison.other), state.name_of(changed));
            let cause =
                state.why_change_waits(changed, change).unwrap_or_else(|| format!("{name} has changed"));
            Some(format!(
                "has another release than {other}. {cause}. If that was you, run `stead sync --from {name}`"
            ))
        }
    }
}

/// The last report of a lost server counts.
fn older(state: &State, inventory: &Inventory, node: NodeId) -> Option<String> {
    let holder = inventory.live_report(node)?;
    let newer = inventory.nodes.values().find(|other| state.serves_older_release(holder, &other.report))?;
    let newer = state.name_of(newer.report.from);
    Some(format!(
        "serves the site with older code than {newer} has. If the database was migrated, writes may fail"
    ))
}

fn failed_rehearsal(state: &State, inventory: &Inventory, node: NodeId) -> Option<String> {
    match verdict(state, inventory, node).filter(|_| state.rehearses(node))? {
        Verdict::Failed { why, is_lasting } => is_lasting.then(|| format!("has failed its rehearsal: {why}")),
        Verdict::Passed(_) | Verdict::Due => None,
    }
}

fn verdict(state: &State, inventory: &Inventory, node: NodeId) -> Option<Verdict> {
    let holder = state.release_reference().and_then(|holder| inventory.live_report(holder));
    Some(state.rehearsal_verdict(inventory.live_report(node)?, holder))
}

/// The closing line, or `None` while `node` serves, and differs from a server or has not heard of it.
pub(crate) fn older_ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    let mut others = state.trusted().filter(|other| *other != node && state.has_release(*other));
    let has_ended = inventory.live_report(node).is_none_or(|report| !report.holds_any())
        || others.all(|other| ending(state, inventory, other).is_some());
    has_ended.then(|| IncidentText::OlderReleaseEnded { node: state.name_of(node) })
}

/// The closing line, or `None` until a rehearsal of `node` has passed.
pub(crate) fn rehearsal_ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    if !state.rehearses(node) {
        return Some(IncidentText::ReleaseUnchecked);
    }
    matches!(verdict(state, inventory, node)?, Verdict::Passed(_))
        .then(|| IncidentText::RehearsalPassed { node: state.name_of(node) })
}

/// The closing line, or `None` until `node` has the release of the reference.
pub(crate) fn ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    if !state.has_release(node) {
        return Some(IncidentText::ReleaseUnchecked);
    }
    let comparison = inventory.live_report(node)?.release()?.comparison.as_ref()?;
    comparison.is_same().then(|| IncidentText::ReleaseSame { node: state.name_of(node) })
}
