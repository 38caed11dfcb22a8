//! Incidents about directories.

use super::standstill::Standstill;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{format, string::String, vec::Vec};

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    for name in state.site.files.keys() {
        for report in inventory.reports_of_live(&state.files_servers(name)) {
            let Some(seen) = report.files.get(name) else { continue };
            let kind = || IncidentKind::Files(name.clone());
            let line = |text| IncidentText::DataProblem {
                node: state.name_of(report.from),
                problem: bounded_text(text),
            };
            lines.extend(seen.problem.as_deref().map(|problem| (kind(), line(problem))));
            lines.extend(seen.set_aside.as_deref().and_then(|notice| state.untold(kind(), line(notice))));
        }
        lines.extend(standstills(state, inventory, name));
    }
    lines
}

/// The lines for each copy that stands still, and for each takeover with such a copy.
fn standstills(state: &State, inventory: &Inventory, name: &Name) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    let servers = state.files_servers(name);
    for report in inventory.reports_of_live(&servers) {
        let (kind, problem) = match report.files.get(name).and_then(|seen| seen.standstill) {
            Some(Standstill::Lasts { ms }) if could_follow(state, inventory, name, report.from) => {
                let problem = format!(
                    "has not had all changes of {name} for {}. A takeover would lose them. `stead status` names the cause",
                    minutes(ms)
                );
                (IncidentKind::Standstill(name.clone()), problem)
            }
            Some(Standstill::Lost { ms }) => {
                let problem = format!(
                    "has taken over with an old copy of {name}. It lacks the changes of up to {} before that. Only the former holder has them",
                    minutes(ms)
                );
                (IncidentKind::FilesLost(name.clone()), problem)
            }
            Some(Standstill::Lasts { .. }) | None => continue,
        };
        lines.push((kind, IncidentText::DataProblem { node: state.name_of(report.from), problem }));
    }
    lines
}

/// Whether a server and its sources have been up and trusted for long enough. Otherwise another incident tells of the cause.
fn could_follow(state: &State, inventory: &Inventory, name: &Name, node: NodeId) -> bool {
    let Some(spec) = state.site.files.get(name) else { return false };
    let is_there = |node: NodeId| {
        let is_long = inventory.nodes.get(&node).is_some_and(|now| now.since >= spec.still_after());
        is_long && inventory.is_up(node) && !state.is_quarantined(node)
    };
    let servers = state.files_servers(name);
    match state.files_holder(name) {
        Some((holder, _)) => {
            holder != node && servers.contains(&holder) && is_there(holder) && is_there(node)
        }
        None => servers.len() > 1 && servers.into_iter().all(is_there),
    }
}

fn minutes(ms: u64) -> String {
    format!("{} minutes", ms.div_ceil(60_000))
}

/// Like [`ending`], for a copy that has stood still.
pub(crate) fn standstill_ending(state: &State, inventory: &Inventory, name: &Name) -> Option<IncidentText> {
    let servers = state.files_servers(name);
    let mut seen = inventory.reports_of_live(&servers).filter_map(|report| report.files.get(name));
    if seen.any(|seen| seen.standstill.is_some()) {
        return None;
    }
    ending(state, inventory, name)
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
