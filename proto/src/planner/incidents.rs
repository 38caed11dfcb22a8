//! Proposes incident lines: opens an incident when a problem persists, and closes it when the problem ends.

use super::{alarms, digests, host_keys, routing};
use crate::command::Command;
use crate::id::{Name, NodeId};
use crate::incident::{Incident, Line, Matter};
use crate::inventory::{Inventory, NodeNow};
use crate::limits::NOTE_AFTER;
use crate::liveness::Liveness;
use crate::remark::Remark;
use crate::report::Report;
use crate::sentences::{Listed, has_codes};
use crate::state::State;
use crate::text::bounded_text;
use alloc::vec::Vec;

pub(super) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let mut current: Vec<(Matter, Remark)> = Vec::new();
    for (id, node) in
        inventory.nodes.iter().filter(|(id, _)| state.members.contains_key(id) && !state.is_isolated(**id))
    {
        current.extend(lost(state, *id, node));
        current.extend(unwell(*id, node));
        current.extend(digests::current(state, inventory, *id));
        current.extend(alarms::current(state, *id, node));
        current.extend(host_keys::current(state, inventory, *id));
        current.extend(host_keys::locked_out(state, inventory, *id));
        current.extend(copied(state, inventory, *id));
        let failing = inventory.down(*id, &state.site);
        current.extend(failing.map(|(service, why)| {
            (Matter::ServiceDown(*id, service.clone()), Remark::ServiceFails { output: bounded_text(why) })
        }));
    }
    let vacant = state.plans.keys().filter(|name| is_vacant(inventory, name));
    current.extend(vacant.map(|name| (Matter::Vacant(name.clone()), Remark::Vacant)));
    current.extend(routing::failures(state, inventory));

    // One line per matter at a time: proposals can be reordered, and the first line opens the incident.
    let mut opened: Vec<(Matter, Option<Remark>, bool)> = Vec::new();
    for (matter, remark) in current.iter().filter(|(matter, remark)| is_news(state, matter, remark)) {
        if opened.iter().all(|(told, ..)| told != matter) {
            opened.push((matter.clone(), Some(remark.clone()), false));
        }
    }
    let closed = state
        .incidents
        .iter()
        .filter(|i| i.closed_unix_ms.is_none() && current.iter().all(|(matter, _)| *matter != i.matter))
        .filter_map(|incident| match ending(state, inventory, incident) {
            Ending::NotYet => None,
            Ending::Silent => Some((incident.matter.clone(), None, true)),
            Ending::With(remark) => Some((incident.matter.clone(), Some(remark), true)),
        });
    opened
        .into_iter()
        .chain(closed)
        .map(|(matter, remark, closes)| Command::note(state.version, matter, remark, closes, unix_ms))
        .collect()
}

/// Flood and sensor incidents get a line for each new fact. All others get only their opening line.
fn is_news(state: &State, matter: &Matter, remark: &Remark) -> bool {
    let Some(incident) = state.incidents.open(matter) else { return true };
    match matter {
        Matter::OutboundFlood(_) | Matter::InboundFlood(_) | Matter::SensorBlind(_) => {
            let line = Line::new(state.version, 0, remark.clone());
            incident.lines_dropped == 0 && incident.lines.iter().all(|told| !told.repeats(&line))
        }
        Matter::Move(_)
        | Matter::Vacant(_)
        | Matter::NodeLost(_)
        | Matter::ServiceDown(..)
        | Matter::NodeUnwell(_)
        | Matter::Voters
        | Matter::Roster
        | Matter::OrderRefused(_)
        | Matter::HostKey(_)
        | Matter::Demoted(_)
        | Matter::Neglect(_)
        | Matter::Trial
        | Matter::LockedOut(_)
        | Matter::Recovery
        | Matter::Drill(_)
        | Matter::Diverged(_)
        | Matter::Copied(_)
        | Matter::RoutingFailed(_)
        | Matter::Isolated(_) => false,
    }
}

fn lost(state: &State, id: NodeId, node: &NodeNow) -> Option<(Matter, Remark)> {
    let name = state.name_of(id);
    let remark = match node.liveness {
        Liveness::Up => return None,
        Liveness::Cut => Remark::ReachedBySome { node: name },
        Liveness::Lost => Remark::Silent { node: name },
    };
    (node.since >= NOTE_AFTER).then_some((Matter::NodeLost(id), remark))
}

fn unwell(id: NodeId, node: &NodeNow) -> Option<(Matter, Remark)> {
    let reasons = &node.report.unwell;
    let worth = node.liveness == Liveness::Up && !reasons.is_empty();
    worth.then(|| (Matter::NodeUnwell(id), Remark::Unhealthy { reasons: Listed(reasons.clone()) }))
}

/// The incident line for a second machine with a node's key. One peer's report is enough.
fn copied(state: &State, inventory: &Inventory, id: NodeId) -> Option<(Matter, Remark)> {
    if !has_codes(state.version) {
        return None;
    }
    let address = inventory.live_reports().find_map(|report| report.reach_of(id)?.copy)?;
    Some((Matter::Copied(id), Remark::Copied { node: state.name_of(id), address }))
}

/// Whether no live node holds or has promised the endpoint, although all have been up long enough to do so.
fn is_vacant(inventory: &Inventory, name: &Name) -> bool {
    let mut up = inventory.nodes.values().filter(|n| n.liveness == Liveness::Up).peekable();
    let idle =
        |node: &NodeNow| node.report.lease(name).is_none_or(|l| l.holding.is_none() && l.promised.is_none());
    up.peek().is_some() && up.all(|node| node.since >= NOTE_AFTER && idle(node))
}

/// Whether an incident has ended, and with which closing line.
enum Ending {
    NotYet,
    Silent,
    With(Remark),
}

fn ending(state: &State, inventory: &Inventory, incident: &Incident) -> Ending {
    let matter = &incident.matter;
    // These are single events and need no closing line.
    if matches!(matter, Matter::Voters | Matter::Roster | Matter::Recovery | Matter::OrderRefused(_)) {
        return Ending::Silent;
    }
    last_line(state, inventory, matter).map_or(Ending::NotYet, Ending::With)
}

/// The closing line of an incident, or `None` while it lasts.
fn last_line(state: &State, inventory: &Inventory, matter: &Matter) -> Option<Remark> {
    match matter {
        Matter::NodeLost(node)
        | Matter::ServiceDown(node, _)
        | Matter::NodeUnwell(node)
        | Matter::OutboundFlood(node)
        | Matter::InboundFlood(node)
        | Matter::SensorBlind(node)
        | Matter::HostKey(node)
        | Matter::LockedOut(node)
        | Matter::Demoted(node)
        | Matter::Neglect(node)
        | Matter::Diverged(node)
        | Matter::Copied(node)
        | Matter::Isolated(node)
            if !state.members.contains_key(node) =>
        {
            Some(Remark::NodeRemoved)
        }
        Matter::NodeLost(node)
        | Matter::ServiceDown(node, _)
        | Matter::NodeUnwell(node)
        | Matter::OutboundFlood(node)
        | Matter::InboundFlood(node)
        | Matter::SensorBlind(node)
        | Matter::HostKey(node)
        | Matter::LockedOut(node)
        | Matter::Demoted(node)
        | Matter::Neglect(node)
        | Matter::Diverged(node)
        | Matter::Copied(node)
            if state.is_isolated(*node) =>
        {
            Some(Remark::NodeIsolated { node: state.name_of(*node) })
        }
        // An isolation stays open until an operator removes the node. The others are closed by the code that
        // opens them.
        Matter::Isolated(_) | Matter::Demoted(_) | Matter::Neglect(_) | Matter::Drill(_) | Matter::Trial => {
            None
        }
        Matter::Voters | Matter::Roster | Matter::Recovery | Matter::OrderRefused(_) => None,
        Matter::HostKey(_) | Matter::LockedOut(_) if state.site.watch.ssh_port == 0 => {
            Some(Remark::SshUnwatched)
        }
        Matter::HostKey(node) => host_keys::ending(state, inventory, *node),
        Matter::LockedOut(node) => host_keys::lockout_ending(state, inventory, *node),
        Matter::ServiceDown(_, service) if !state.site.services.contains_key(service) => {
            Some(Remark::ServiceRemoved)
        }
        Matter::NodeLost(node) => inventory.is_up(*node).then(|| Remark::Back { node: state.name_of(*node) }),
        Matter::ServiceDown(node, service) => {
            inventory.is_up(*node).then(|| Remark::ServiceWorks { service: service.clone() })
        }
        Matter::NodeUnwell(node) => inventory.is_up(*node).then_some(Remark::HealthyAgain),
        Matter::Diverged(node) => (digests::differs(state, inventory.live_reports(), *node) == Some(false))
            .then(|| Remark::Rebuilt { node: state.name_of(*node) }),
        Matter::Copied(node) => {
            copied(state, inventory, *node).is_none().then(|| Remark::CopyGone { node: state.name_of(*node) })
        }
        Matter::Vacant(endpoint) | Matter::RoutingFailed(endpoint)
            if !state.site.endpoints.contains_key(endpoint) =>
        {
            Some(Remark::EndpointRemoved)
        }
        Matter::RoutingFailed(endpoint) => routing::ending(state, inventory, endpoint),
        Matter::Vacant(endpoint) => {
            let holds = |report: &&Report| {
                report.leases.iter().any(|l| l.endpoint == *endpoint && l.holding.is_some())
            };
            let holder = inventory.live_reports().find(holds)?.from;
            Some(Remark::Serves { node: state.name_of(holder) })
        }
        Matter::Move(endpoint) => {
            let Some(plan) = state.plans.get(endpoint) else { return Some(Remark::EndpointRemoved) };
            let holder = plan.seats.first()?.node;
            let report = inventory.live_reports().find(|report| report.from == holder)?;
            let mut leases = report.leases.iter().filter(|lease| lease.endpoint == *endpoint);
            let serves = leases.any(|l| l.holding.is_some_and(|epoch| epoch.plan >= plan.index));
            serves.then(|| Remark::Serves { node: state.name_of(holder) })
        }
        matter @ (Matter::OutboundFlood(_) | Matter::InboundFlood(_) | Matter::SensorBlind(_)) => {
            alarms::ending(inventory, matter)
        }
    }
}
