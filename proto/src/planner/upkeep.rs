//! Proposes the steps of rebuilds and rollouts and the end of an absence, and the incident lines about them.

use crate::command::Command;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::report::Report;
use crate::state::State;
use crate::text::bounded_text;
use crate::upkeep::{RebuildStage, Rollout};
use alloc::{collections::BTreeSet, vec::Vec};

type Lines = Vec<(IncidentKind, IncidentText)>;

/// Returns only commands that `apply` will accept.
pub(super) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let live: Vec<&Report> = inventory.live_reports().collect();
    let mut commands = Vec::new();
    if state.is_absence_over(&live) {
        commands.push(Command::EndAbsence { reports: inventory.evidence(&state.config.voters), unix_ms });
    }
    let unfinished = state.rebuilds.iter().filter(|it| !it.stage.has_ended()).map(|it| it.old.id);
    // One at a time: a step may void the next one.
    let mut subjects = unfinished.chain(state.members.keys().copied());
    if let Some(old) = subjects.find(|old| state.next_rebuild_step(*old, &live).is_some()) {
        let new = state.rebuild_of(old).and_then(|it| it.stage.server());
        let nodes =
            state.config.voters.iter().copied().chain(state.builder()).chain(new).chain([old]).collect();
        commands.push(Command::Rebuild { old, reports: inventory.evidence(&nodes), unix_ms });
    }
    for name in state.site.configuration.keys().filter(|name| state.next_rollout(name, &live).is_some()) {
        let servers: BTreeSet<NodeId> = state.trusted().filter(|node| state.is_server(*node)).collect();
        commands.push(Command::Rollout { name: name.clone(), reports: inventory.evidence(&servers) });
    }
    commands
}

/// The incident lines for what is wrong now.
pub(super) fn current(state: &State, inventory: &Inventory) -> Lines {
    let mut lines = rebuilds(state, inventory);
    for (node, provider) in
        inventory.live_reports().filter_map(|it| it.upkeep.as_ref()).flat_map(|it| &it.locked)
    {
        if state.members.contains_key(node) {
            let line = IncidentText::Locked { provider: bounded_text(provider), node: state.name_of(*node) };
            lines.push((IncidentKind::Locked(*node), line));
        }
    }
    for name in state.site.configuration.keys() {
        let Some(Rollout { failure, stable, .. }) = state.rollout(name) else { continue };
        let failed = failure.map(|(node, why)| IncidentText::RolloutFailed { node, why });
        let problems = inventory.live_reports().filter_map(|report| {
            let why =
                report.configuration(name).filter(|seen| seen.digest == stable.digest)?.problem.as_ref()?;
            Some(IncidentText::ConfigurationFails {
                node: state.name_of(report.from),
                why: bounded_text(why),
            })
        });
        let kind = IncidentKind::Configuration(name.clone());
        lines.extend(failed.into_iter().chain(problems).map(|line| (kind.clone(), line)));
    }
    lines
}

/// The closing line of an incident for which [`current`] has no line, or `None` during a rollout.
pub(super) fn configuration_ending(state: &State, name: &Name) -> Option<IncidentText> {
    match state.rollout(name) {
        None => Some(IncidentText::FilesRemoved),
        Some(rollout) => {
            (rollout.stable.digest == rollout.digest).then_some(IncidentText::ConfigurationWorks)
        }
    }
}

fn rebuilds(state: &State, inventory: &Inventory) -> Lines {
    let mut lines = Vec::new();
    for rebuild in state.rebuilds.iter().filter(|it| !it.stage.has_ended()) {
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
