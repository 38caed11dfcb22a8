//! Proposes incident lines: opens an incident when a problem persists, and closes it when the problem ends.

use super::{alarms, digests, error_pages, host_keys, routing};
use crate::codec;
use crate::command::Command;
use crate::features::{
    access, backup, certificates, configuration, database, files, firewall, forwarding, integrity, jobs,
    locks, pages, rebuild, release,
};
use crate::id::{Name, NodeId};
use crate::incident::{Ends, Incident, IncidentKind, Line, Lines};
use crate::incident_text::IncidentText;
use crate::inventory::{Inventory, NodeNow};
use crate::limits::{COMMAND_FRAME_BYTES_MAX, INCIDENT_AFTER};
use crate::liveness::Liveness;
use crate::report::ServiceSeen;
use crate::sentences::{Listed, has_codes};
use crate::state::State;
use crate::text::bounded_text;
use crate::time::Span;
use alloc::vec::Vec;

/// A server that has just been added, or that boots together with the others, reports within this time.
const FIRST_REPORT_WITHIN: Span = Span::from_ms(180_000);

pub(super) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let mut current: Vec<(IncidentKind, IncidentText)> = Vec::new();
    for (id, node) in
        inventory.nodes.iter().filter(|(id, _)| state.members.contains_key(id) && !state.is_isolated(**id))
    {
        current.extend(lost(state, *id, node));
        current.extend(fault_incident(*id, node));
        current.extend(digests::current(state, inventory, *id));
        current.extend(alarms::current(state, *id, node));
        current.extend(host_keys::current(state, inventory, *id));
        current.extend(host_keys::locked_out(state, inventory, *id));
        current.extend(state.access_lines(*id, &state.judge_access(*id, inventory.live_reports())));
        current.extend(firewall::planner::current(state, inventory, *id));
        current.extend(integrity::planner::current(state, inventory, *id, unix_ms));
        current.extend(copied(state, inventory, *id));
        current.extend(certificates::planner::current(state, inventory, *id));
        current.extend(forwarding::planner::current(state, inventory, *id));
        current.extend(release::planner::current(state, inventory, *id));
        let failing = inventory.down(*id, &state.site);
        current.extend(failing.map(|(service, why)| {
            (
                IncidentKind::ServiceDown(*id, service.clone()),
                IncidentText::ServiceFails { output: bounded_text(why) },
            )
        }));
    }
    current.extend(lost_before_start(state, inventory));
    let vacant = state.plans.keys().filter(|name| is_vacant(inventory, name));
    current.extend(vacant.map(|name| (IncidentKind::Vacant(name.clone()), IncidentText::Vacant)));
    current.extend(routing::failures(state, inventory));
    current.extend(database::planner::current(state, inventory));
    current.extend(backup::planner::current(state, inventory));
    current.extend(files::planner::current(state, inventory));
    current.extend(jobs::planner::current(state, inventory));
    current.extend(rebuild::planner::current(state, inventory));
    current.extend(locks::planner::current(state, inventory));
    current.extend(configuration::planner::current(state, inventory));
    current.extend(pages::planner::current(state, inventory));
    current.extend(error_pages::current(state, inventory));
    current.retain(|(kind, _)| !follows_from_quarantine(state, kind));
    // A new mesh has its first site a moment before it has the version for that site's incidents.
    current.retain(|(kind, _)| {
        codec::encode(kind, COMMAND_FRAME_BYTES_MAX).is_ok_and(|frame| state.version.has(&frame))
    });

    // One line per matter at a time: proposals can be reordered, and the first line opens the incident.
    let mut opened: Vec<(IncidentKind, Option<IncidentText>, bool)> = Vec::new();
    for (kind, incident_text) in
        current.iter().filter(|(kind, incident_text)| is_news(state, kind, incident_text))
    {
        if opened.iter().all(|(told, ..)| told != kind) {
            opened.push((kind.clone(), Some(incident_text.clone()), false));
        }
    }
    let closed = state
        .incidents
        .iter()
        .filter(|incident| {
            incident.closed_unix_ms.is_none() && current.iter().all(|(kind, _)| *kind != incident.matter)
        })
        .filter_map(|incident| match ending(state, inventory, incident) {
            Ending::NotYet => None,
            Ending::Silent => Some((incident.matter.clone(), None, true)),
            Ending::With(incident_text) => Some((incident.matter.clone(), Some(incident_text), true)),
        });
    opened
        .into_iter()
        .chain(closed)
        .map(|(kind, incident_text, closes)| {
            Command::note(state.version, kind, incident_text, closes, unix_ms)
        })
        .collect()
}

/// A quarantine ends the application's sessions with the database, so its failure there says nothing.
fn follows_from_quarantine(state: &State, kind: &IncidentKind) -> bool {
    matches!(kind, IncidentKind::ServiceDown(node, _) | IncidentKind::Standby(node, _) if state.is_quarantined(*node))
}

fn is_news(state: &State, kind: &IncidentKind, incident_text: &IncidentText) -> bool {
    let Some(incident) = state.incidents.open(kind) else { return true };
    match kind.traits().lines {
        Lines::First => false,
        Lines::Each => {
            let line = Line::new(state.version, 0, incident_text.clone());
            incident.lines_dropped == 0 && incident.lines.iter().all(|told| !told.repeats(&line))
        }
    }
}

fn lost(state: &State, id: NodeId, node: &NodeNow) -> Option<(IncidentKind, IncidentText)> {
    let name = state.name_of(id);
    let incident_text = match node.liveness {
        Liveness::Up => return None,
        Liveness::Cut => IncidentText::ReachedBySome { node: name },
        Liveness::Lost => IncidentText::Silent { node: name },
    };
    (node.since >= INCIDENT_AFTER).then_some((IncidentKind::NodeLost(id), incident_text))
}

/// After a power cut, the server that stays down may never report to the agents that have come back.
fn lost_before_start(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    for (id, unheard_for) in &inventory.unheard {
        if *unheard_for >= FIRST_REPORT_WITHIN && !state.is_isolated(*id) {
            lines.push((IncidentKind::NodeLost(*id), IncidentText::Silent { node: state.name_of(*id) }));
        }
    }
    lines
}

fn fault_incident(id: NodeId, node: &NodeNow) -> Option<(IncidentKind, IncidentText)> {
    let reasons = node.report.faults();
    let worth = node.liveness == Liveness::Up && !reasons.is_empty();
    worth.then_some((IncidentKind::NodeUnwell(id), IncidentText::Unhealthy { reasons: Listed(reasons) }))
}

/// The incident line for a second machine with a node's key. One peer's report is enough.
fn copied(state: &State, inventory: &Inventory, id: NodeId) -> Option<(IncidentKind, IncidentText)> {
    if !has_codes(state.version) {
        return None;
    }
    let address = inventory.live_reports().find_map(|report| report.reach_of(id)?.copy)?;
    Some((IncidentKind::Copied(id), IncidentText::Copied { node: state.name_of(id), address }))
}

/// Whether no live node holds or has promised the endpoint, although all have been up long enough to do so.
fn is_vacant(inventory: &Inventory, name: &Name) -> bool {
    let mut up = inventory.nodes.values().filter(|node| node.liveness == Liveness::Up).peekable();
    let idle = |node: &NodeNow| {
        node.report.lease(name).is_none_or(|lease| lease.holding.is_none() && lease.promised.is_none())
    };
    up.peek().is_some() && up.all(|node| node.since >= INCIDENT_AFTER && idle(node))
}

/// Whether an incident has ended, and with which closing line.
enum Ending {
    NotYet,
    Silent,
    With(IncidentText),
}

fn ending(state: &State, inventory: &Inventory, incident: &Incident) -> Ending {
    let kind = &incident.matter;
    if follows_from_quarantine(state, kind) {
        return Ending::NotYet;
    }
    match (kind.traits().ends, kind.node()) {
        (Ends::AtOnce, _) => Ending::Silent,
        (Ends::WithNode | Ends::WithRemoval, Some(node)) if !state.members.contains_key(&node) => {
            Ending::With(IncidentText::NodeRemoved)
        }
        (Ends::WithNode, Some(node)) if state.is_isolated(node) => {
            Ending::With(IncidentText::NodeIsolated { node: state.name_of(node) })
        }
        (Ends::WithNode | Ends::WithRemoval | Ends::WithProblem, _) => {
            last_line(state, inventory, kind).map_or(Ending::NotYet, Ending::With)
        }
    }
}

/// The closing line of an incident, or `None` while it lasts.
fn last_line(state: &State, inventory: &Inventory, kind: &IncidentKind) -> Option<IncidentText> {
    match kind {
        // An isolation stays open until an operator removes the node. The others are closed by the code that
        // opens them.
        IncidentKind::Isolated(_)
        | IncidentKind::Demoted(_)
        | IncidentKind::Quarantined(_)
        | IncidentKind::Neglect(_)
        | IncidentKind::Drill(_)
        | IncidentKind::Trial => None,
        IncidentKind::Voters
        | IncidentKind::Roster
        | IncidentKind::Recovery
        | IncidentKind::CronSkipped
        | IncidentKind::OrderRefused(_) => None,
        IncidentKind::HostKey(_) | IncidentKind::LockedOut(_) if state.site.watch.ssh_port == 0 => {
            Some(IncidentText::SshUnwatched)
        }
        IncidentKind::HostKey(node) => host_keys::ending(state, inventory, *node),
        IncidentKind::LockedOut(node) => host_keys::lockout_ending(state, inventory, *node),
        IncidentKind::ServiceDown(_, service) if !state.site.services.contains_key(service) => {
            Some(IncidentText::ServiceRemoved)
        }
        IncidentKind::NodeLost(node) => {
            inventory.is_up(*node).then(|| IncidentText::Back { node: state.name_of(*node) })
        }
        IncidentKind::ServiceDown(node, service) => {
            let services = &inventory.live_report(*node)?.services;
            let is_ailing =
                services.iter().any(|(name, seen)| name == service && matches!(seen, ServiceSeen::Ailing(_)));
            (!is_ailing).then(|| IncidentText::ServiceWorks { service: service.clone() })
        }
        IncidentKind::NodeUnwell(node) => inventory.is_up(*node).then_some(IncidentText::HealthyAgain),
        IncidentKind::Diverged(node) => (digests::differs(state, inventory.live_reports(), *node)
            == Some(false))
        .then(|| IncidentText::Rebuilt { node: state.name_of(*node) }),
        IncidentKind::Copied(node) => copied(state, inventory, *node)
            .is_none()
            .then(|| IncidentText::CopyGone { node: state.name_of(*node) }),
        IncidentKind::Vacant(endpoint) | IncidentKind::RoutingFailed(endpoint)
            if !state.site.endpoints.contains_key(endpoint) =>
        {
            Some(IncidentText::EndpointRemoved)
        }
        IncidentKind::Database(name) | IncidentKind::DatabaseDown(name) => {
            database::planner::ending(state, inventory, name)
        }
        IncidentKind::LateCopy(name) => {
            state.primary_loss(name).is_none().then_some(IncidentText::LateCopyUnneeded)
        }
        IncidentKind::Firewall(node) => firewall::planner::ending(state, inventory, *node),
        IncidentKind::Integrity(node) | IncidentKind::Access(node) => {
            integrity::planner::ending(state, inventory, *node)
        }
        IncidentKind::LoginFails(node) => access::planner::login_ending(state, inventory, *node),
        IncidentKind::OpenPorts(node) => access::planner::ports_ending(state, inventory, *node),
        IncidentKind::Rebuild(old) => rebuild::planner::ending(state, *old),
        IncidentKind::Locked(node) => locks::planner::ending(inventory, *node),
        IncidentKind::Configuration(name) => configuration::planner::ending(state, name),
        IncidentKind::ErrorPage(name) => error_pages::ending(state, inventory, name),
        IncidentKind::Pages(endpoint) => pages::planner::holder_ending(state, inventory, endpoint),
        IncidentKind::Standby(node, endpoint) => {
            pages::planner::standby_ending(state, inventory, *node, endpoint)
        }
        IncidentKind::Release(node) => release::planner::ending(state, inventory, *node),
        IncidentKind::OlderRelease(node) => release::planner::older_ending(state, inventory, *node),
        IncidentKind::Rehearsal(node) => release::planner::rehearsal_ending(state, inventory, *node),
        IncidentKind::Backup(name) => backup::planner::ending(state, inventory, name),
        IncidentKind::Files(name) => files::planner::ending(state, inventory, name),
        IncidentKind::Standstill(name) | IncidentKind::FilesLost(name) => {
            files::planner::standstill_ending(state, inventory, name)
        }
        IncidentKind::ForwardingFailed(node) => forwarding::planner::ending(state, inventory, *node),
        IncidentKind::Certificate(node, name) => certificates::planner::ending(state, inventory, *node, name),
        IncidentKind::RoutingFailed(endpoint) => routing::ending(state, inventory, endpoint),
        IncidentKind::Vacant(endpoint) => {
            let holder = inventory.holder(endpoint)?.from;
            Some(IncidentText::Serves { node: state.name_of(holder) })
        }
        IncidentKind::Move(endpoint) => {
            let Some(plan) = state.plans.get(endpoint) else { return Some(IncidentText::EndpointRemoved) };
            let holder = plan.seats.first()?.node;
            let report = inventory.live_report(holder)?;
            let mut leases = report.leases.iter().filter(|lease| lease.endpoint == *endpoint);
            let serves = leases.any(|lease| lease.holding.is_some_and(|epoch| epoch.plan >= plan.index));
            serves.then(|| IncidentText::Serves { node: state.name_of(holder) })
        }
        IncidentKind::OutboundFlood(node) => alarms::outbound_ending(inventory, *node),
        IncidentKind::InboundFlood(node) => alarms::inbound_ending(inventory, *node),
        IncidentKind::SensorBlind(node) => alarms::sensor_ending(inventory, *node),
    }
}
