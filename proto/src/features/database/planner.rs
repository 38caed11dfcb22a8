//! Proposes what the databases' servers ask for, and the databases' incidents.

use crate::command::Command;
use crate::features::database::{DatabaseSeen, Record, Stage};
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::{Cause, IncidentText};
use crate::inventory::Inventory;
use crate::limits::INCIDENT_AFTER;
use crate::report::Report;
use crate::sign::Signed;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{collections::BTreeSet, format, vec::Vec};

/// The takeovers by copies that are due.
pub(crate) fn takeovers(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let takeover = |(name, primary): (&Name, NodeId)| {
        let is_rival =
            |node: &NodeId| state.is_isolated(primary) && state.database_servers(name).contains(node);
        let witnesses = |node: &NodeId| {
            // The last report of a silent primary tells how far its copies must be.
            if *node == primary {
                return true;
            }
            let has_say = state.config.voters.contains(node) || is_rival(node);
            let awaits = |report| awaits_holder(state, name, primary, report);
            inventory.is_up(*node) && has_say && !inventory.live_report(*node).is_some_and(awaits)
        };
        let (candidates, holder) = (state.database_candidates(name), state.database_holder(name));
        let mut copies: Vec<&Report> =
            inventory.live_reports().filter(|report| report.from != primary).collect();
        copies.sort_by_key(|report| {
            let position = report.database(name).and_then(|seen| seen.position);
            let has_room = !report.stores_nothing() && report.full_ms().is_none();
            (has_room, candidates.contains(&report.from), Some(report.from) == holder, position)
        });
        copies.iter().rev().find_map(|report| {
            let nodes = inventory.nodes.keys().copied().filter(witnesses).chain([report.from]).collect();
            command(state, inventory, name, report.from, &nodes, unix_ms)
        })
    };
    state.databases.iter().map(|(name, record)| (name, record.primary)).filter_map(takeover).collect()
}

/// Whether the author of `report` does not hear the primary's server, but still promises it the endpoint, as while that agent restarts.
/// A takeover would end the application's sessions. Without the relay, it could then use no primary at all.
fn awaits_holder(state: &State, name: &Name, primary: NodeId, report: &Report) -> bool {
    let Some(spec) = state.site.databases.get(name) else { return false };
    let promised = spec.endpoint.as_ref().and_then(|endpoint| report.lease(endpoint)?.promised);
    let is_silent = report.reach_of(primary).is_some_and(|reach| reach.heard_ms_ago >= spec.patience_ms);
    is_silent && promised.is_some_and(|(to, _)| to == primary)
}

/// The requests of the primaries, adoptions, and the steps for late copies.
pub(crate) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let request = |name: &Name| {
        let by = state.databases.get(name).map(|record| record.primary).or(state.database_origin(name))?;
        command(state, inventory, name, by, &[by].into(), unix_ms).filter(|_| inventory.is_up(by))
    };
    let next = |name: &Name| request(name).or_else(|| late_copy(state, inventory, name, unix_ms));
    state.site.databases.keys().filter_map(next).collect()
}

fn late_copy(state: &State, inventory: &Inventory, name: &Name, unix_ms: u64) -> Option<Command> {
    let (primary, servers) = (state.databases.get(name)?.primary, state.database_servers(name));
    let has_say = |node: &NodeId| {
        let is_asked = state.config.voters.contains(node) || servers.contains(node);
        let is_sure = |report| !awaits_holder(state, name, primary, report);
        *node == primary || (is_asked && inventory.live_report(*node).is_some_and(is_sure))
    };
    let nodes = || inventory.nodes.iter().filter(|(id, _)| has_say(id)).map(|(_, node)| node);
    state.next_late_step(name, &Vec::from_iter(nodes().map(|node| &*node.report)))?;
    let reports = nodes().map(|node| Signed::clone(&node.signed)).collect();
    Some(Command::LateCopy { database: name.clone(), reports, unix_ms })
}

fn command(
    state: &State,
    inventory: &Inventory,
    name: &Name,
    by: NodeId,
    witnesses: &BTreeSet<NodeId>,
    unix_ms: u64,
) -> Option<Command> {
    let nodes = || witnesses.iter().filter_map(|node| inventory.nodes.get(node));
    let reports: Vec<&Report> = nodes().map(|node| &*node.report).collect();
    state.database_after(state.applied.saturating_add(1), name, by, &reports)?;
    let reports = nodes().map(|node| Signed::clone(&node.signed)).collect();
    Some(Command::Database { database: name.clone(), by, reports, unix_ms })
}

/// Whether the author of this report has given up an endpoint because of its database. One that it stops for the move is switching.
pub(crate) fn cause(state: &State, report: &Report, endpoint: &Name) -> Option<Cause> {
    let is_down = |name: &&Name| report.database(name).is_some_and(|seen| seen.stage == Stage::Down);
    let database = state.site.direct_databases(endpoint).find(is_down)?.clone();
    Some(Cause::DatabaseFailed { database, node: state.name_of(report.from) })
}

/// The incident lines for what is wrong now.
pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    for name in state.site.databases.keys() {
        for report in inventory.live_reports() {
            for problem in report.database_problems(name, &state.name_of(report.from)) {
                let line = IncidentText::DatabaseProblem { problem: bounded_text(&problem) };
                lines.push((IncidentKind::Database(name.clone()), line));
            }
            if let Some(directory) = report.database(name).and_then(|seen| seen.set_aside.as_ref()) {
                let notice = format!("has set aside its earlier data of {name} in {directory}");
                let line = IncidentText::DataProblem {
                    node: state.name_of(report.from),
                    problem: bounded_text(&notice),
                };
                lines.extend(state.untold(IncidentKind::Database(name.clone()), line));
            }
        }
        let Some(record) = state.databases.get(name) else { continue };
        let node = state.name_of(record.primary);
        if record.synced.is_empty() {
            lines.push((
                IncidentKind::Database(name.clone()),
                IncidentText::DatabaseAlone { node: node.clone() },
            ));
        }
        if is_down(state, inventory, name, record) {
            lines.push((IncidentKind::DatabaseDown(name.clone()), IncidentText::DatabaseDown { node }));
        }
    }
    lines
}

/// The closing line of an incident for which [`current`] has no line, or `None` while the database does not serve.
pub(crate) fn ending(state: &State, inventory: &Inventory, name: &Name) -> Option<IncidentText> {
    if !state.site.databases.contains_key(name) {
        return Some(IncidentText::DatabaseRemoved);
    }
    let record = state.databases.get(name)?;
    let serves = inventory.live_report(record.primary)?.database(name)?.stage == Stage::Primary;
    let node = state.name_of(record.primary);
    serves.then_some(if record.synced.is_empty() {
        IncidentText::DatabaseAlone { node }
    } else {
        IncidentText::DatabaseSafe { node }
    })
}

/// Whether the primary is gone or has failed, and no copy is about to replace it.
fn is_down(state: &State, inventory: &Inventory, name: &Name, record: &Record) -> bool {
    let primary = record.primary;
    let last = inventory.nodes.get(&primary).and_then(|node| node.report.database(name));
    let confirmed = last.map(|seen| seen.confirmed).unwrap_or_default();
    // Such a copy takes over within the database's patience.
    let is_current = |seen: &DatabaseSeen| seen.position >= Some(confirmed) && seen.offers_takeover(record);
    if inventory.reports_of_live(&record.synced).filter_map(|report| report.database(name)).any(is_current) {
        return false;
    }
    match inventory.live_report(primary) {
        Some(report) => report.database(name).is_some_and(|seen| {
            seen.problem.is_some() && !matches!(seen.stage, Stage::Primary | Stage::Switching)
        }),
        None => {
            !state.database_servers(name).contains(&primary) || inventory.is_lost(primary, INCIDENT_AFTER)
        }
    }
}
