//! Incident lines about floods and sensors, derived from each node's report of its own traffic.
//!
//! **Invariant.** Deterministic and bounded: a line is written once, however often its cause is reported, and
//! the number of lines is limited by the targets and programs that a flood record can list.

use crate::detect::Level;
use crate::flood::monitor::{Attacked, Flood, ThrottleState, TrafficSeen};
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::{Inventory, NodeNow};
use crate::liveness::Liveness;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{string::String, vec::Vec};
use core::net::IpAddr;

/// The lines that apply to a node now. The first line of each matter opens its incident.
pub(super) fn current(state: &State, id: NodeId, node: &NodeNow) -> Vec<(IncidentKind, IncidentText)> {
    if node.liveness != Liveness::Up {
        return Vec::new();
    }
    let (name, seen) = (state.name_of(id), &node.report.traffic);
    let mut told = Vec::new();
    if let Some(flood) = seen.flood.as_ref().filter(|flood| flood.ended_unix_ms.is_none()) {
        let lines = outbound(name.clone(), flood, seen.posture);
        // The operator decides about the quarantine by its own incident, which outlasts that of the flood.
        if state.quarantines.contains_key(&id) {
            let names = |line: &&IncidentText| {
                matches!(line, IncidentText::FloodTarget { .. } | IncidentText::FloodSender { .. })
            };
            told.extend(lines.iter().filter(names).map(|line| (IncidentKind::Quarantined(id), line.clone())));
        }
        told.extend(lines.into_iter().map(|line| (IncidentKind::OutboundFlood(id), line)));
    }
    if seen.attack.is_some_and(|attack| attack.ended_unix_ms.is_none()) {
        told.push((IncidentKind::InboundFlood(id), IncidentText::Flooded { node: name.clone() }));
        let from = |address: IpAddr| {
            let mut members = state.members.values();
            members.find(|member| member.has_address(address))
        };
        if let Some(member) = seen.inbound.member.and_then(|(address, _)| from(address)) {
            told.push((
                IncidentKind::InboundFlood(id),
                IncidentText::FloodedByMember { node: member.name.clone() },
            ));
        }
        if seen.inbound.shielded {
            told.push((IncidentKind::InboundFlood(id), IncidentText::Shielded { node: name.clone() }));
        }
    }
    told.extend(blind(name, seen).map(|line| (IncidentKind::SensorBlind(id), line)));
    told
}

fn outbound(node: String, flood: &Flood, posture: ThrottleState) -> Vec<IncidentText> {
    let mut lines = Vec::from([match posture {
        ThrottleState::Unlimited => IncidentText::FloodUnheld { node },
        ThrottleState::Free | ThrottleState::Throttled => IncidentText::FloodHeld { node },
    }]);
    lines.extend(flood.detectors.iter().map(|by| IncidentText::FloodFound { by: *by }));
    lines.extend(flood.targets.iter().map(|address| IncidentText::FloodTarget { address: *address }));
    let sender = |program: &String| IncidentText::FloodSender { program: bounded_text(program) };
    lines.extend(flood.senders.iter().map(sender));
    lines
}

fn blind(node: String, seen: &TrafficSeen) -> Option<IncidentText> {
    let blind: Vec<&str> = seen.blinded.iter().map(|detector| detector.code()).collect();
    let blind = blind.join(", ");
    match seen.meddled.as_deref().map(bounded_text) {
        None if blind.is_empty() => None,
        None => Some(IncidentText::SensorsBlind { node, blind }),
        Some(what) if blind.is_empty() => Some(IncidentText::SensorTampered { node, what }),
        Some(what) => Some(IncidentText::SensorsTampered { node, what, blind }),
    }
}

/// The closing line of an incident for which [`current`] has no line, or `None` until the node reports.
pub(super) fn outbound_ending(inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    Some(inventory.live_report(node)?.traffic.flood.as_ref().map_or(IncidentText::FloodOver, outbound_ended))
}

pub(super) fn inbound_ending(inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    Some(inventory.live_report(node)?.traffic.attack.map_or(IncidentText::FloodOver, inbound_ended))
}

pub(super) fn sensor_ending(inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    let seen = &inventory.live_report(node)?.traffic;
    (seen.blinded.is_empty() && seen.meddled.is_none()).then_some(IncidentText::SensorsSee)
}

fn outbound_ended(flood: &Flood) -> IncidentText {
    let Flood { sent, escaped, peak, .. } = *flood;
    let seconds = seconds(flood.began_unix_ms, flood.ended_unix_ms);
    if flood.worst == Level::Convict {
        IncidentText::FloodProven { seconds, sent, peak, escaped }
    } else {
        IncidentText::FloodSuspected { seconds, sent, peak, escaped }
    }
}

fn inbound_ended(attack: Attacked) -> IncidentText {
    let Attacked { received, queue_full, peak, .. } = attack;
    let seconds = seconds(attack.began_unix_ms, attack.ended_unix_ms);
    IncidentText::FloodedUntil { seconds, received, peak, queue_full }
}

fn seconds(from_ms: u64, to_ms: Option<u64>) -> u64 {
    to_ms.unwrap_or(from_ms).saturating_sub(from_ms).div_ceil(1_000)
}
