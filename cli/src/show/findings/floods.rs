//! Floods, and sensors that could miss one.

use super::Facts;
use crate::json::Severity::{Fault, Weakness};
use crate::json::{Finding, FindingKind as Kind};
use stead_proto::flood::monitor::TrafficSeen;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;

const SEE_SYN: &str = "`stead syn` shows details.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for incident in &facts.mesh.incidents {
        let Some((node, kind, remedy)) = remedy_for(&incident.matter) else { continue };
        let text = format!("{} (incident {}).", incident.title, incident.id);
        found.push(Fault.finding(kind, text).remedy(remedy).on(&facts.state.name_of(node)));
    }
    for (node, status) in facts.statuses() {
        let name = facts.state.name_of(node);
        found
            .extend(of_report(facts, node, &status.own.traffic).into_iter().map(|finding| finding.on(&name)));
    }
    found
}

fn remedy_for(incident: &IncidentKind) -> Option<(NodeId, Kind, &'static str)> {
    if let IncidentKind::OutboundFlood(node) = *incident {
        let remedy = "`stead syn` shows the targets and programs with raw sockets; `ss -tnp state syn-sent` on the server shows other \
                      programs. If you do not know the program, the server is probably compromised: `stead isolate` it.";
        return Some((node, Kind::Flood, remedy));
    }
    if let IncidentKind::InboundFlood(node) = *incident {
        return Some((node, Kind::Flood, "Its kernel filters the flood. `stead syn` shows details."));
    }
    if let IncidentKind::SensorBlind(node) = *incident {
        return Some((
            node,
            Kind::Sensor,
            "`stead doctor` shows what is no longer monitored, and what to do.",
        ));
    }
    None
}

/// What no incident says, or not yet.
fn of_report(facts: &Facts<'_>, node: NodeId, seen: &TrafficSeen) -> Vec<Finding> {
    let (name, mut found) = (facts.state.name_of(node), Vec::new());
    let is_recorded = |kind| facts.state.incidents.open(&kind).is_some();
    let sends = seen.flood.as_ref().is_some_and(|flood| flood.ended_unix_ms.is_none());
    if sends && !is_recorded(IncidentKind::OutboundFlood(node)) {
        found.push(Weakness.finding(Kind::Flood, format!("{name} sends a SYN flood.")).remedy(SEE_SYN));
    }
    let receives = seen.attack.is_some_and(|attack| attack.ended_unix_ms.is_none());
    if receives && !is_recorded(IncidentKind::InboundFlood(node)) {
        found.push(Weakness.finding(Kind::Flood, format!("{name} receives a SYN flood.")).remedy(SEE_SYN));
    }
    if !seen.blinded.is_empty() {
        let codes: Vec<&str> = seen.blinded.iter().map(|detector| detector.code()).collect();
        let text = format!("{name} has detectors without input ({}).", codes.join(", "));
        found.push(
            Weakness.finding(Kind::Sensor, text).remedy(format!("`stead doctor {name}` lists its sensors.")),
        );
    }
    if let Some(what) = &seen.meddled {
        found.push(Weakness.finding(Kind::Sensor, format!("{name} was tampered with: {what}.")));
    }
    found
}
