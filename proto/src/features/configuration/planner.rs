//! Proposes the steps of rollouts, and their incidents.

use crate::command::Command;
use crate::features::configuration::Rollout;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::report::Report;
use crate::state::State;
use crate::text::bounded_text;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Returns only commands that `apply` will accept.
pub(crate) fn plan(state: &State, inventory: &Inventory) -> Vec<Command> {
    let live: Vec<&Report> = inventory.live_reports().collect();
    let step = |name: &Name| {
        let servers: BTreeSet<NodeId> = state.trusted().filter(|node| state.is_server(*node)).collect();
        Command::Rollout { name: name.clone(), reports: inventory.evidence(&servers) }
    };
    let names = state.site.configuration.keys();
    names.filter(|name| state.next_rollout(name, &live).is_some()).map(step).collect()
}

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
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
pub(crate) fn ending(state: &State, name: &Name) -> Option<IncidentText> {
    match state.rollout(name) {
        None => Some(IncidentText::FilesRemoved),
        Some(rollout) => {
            (rollout.stable.digest == rollout.digest).then_some(IncidentText::ConfigurationWorks)
        }
    }
}
