//! Incidents, with node names instead of IDs.

use crate::json::{Incident, Line};
use crate::words::terminal_safe;
use stead_proto::incident::{self, IncidentKind};
use stead_proto::state::State;

/// All stored incidents, the newest first.
pub(crate) fn incidents(state: &State) -> Vec<Incident> {
    state.incidents.iter().rev().map(|one| incident(state, one)).collect()
}

pub(crate) fn incident(state: &State, incident: &incident::Incident) -> Incident {
    Incident {
        id: incident.id,
        matter: word(&incident.matter),
        title: state.title_of(&incident.matter),
        open: incident.closed_unix_ms.is_none(),
        opened_unix_ms: incident.opened_unix_ms,
        closed_unix_ms: incident.closed_unix_ms,
        lines: incident
            .lines
            .iter()
            .map(|l| Line { unix_ms: l.unix_ms, text: terminal_safe(&l.to_string()) })
            .collect(),
        lines_dropped: incident.lines_dropped,
    }
}

const fn word(kind: &IncidentKind) -> &'static str {
    match kind {
        IncidentKind::Move(_) => "move",
        IncidentKind::Vacant(_) => "vacant",
        IncidentKind::NodeLost(_) => "node-lost",
        IncidentKind::ServiceDown(_, _) => "service-down",
        IncidentKind::NodeUnwell(_) => "node-unwell",
        IncidentKind::Voters => "voters",
        IncidentKind::Roster => "roster",
        IncidentKind::OutboundFlood(_) => "outbound-flood",
        IncidentKind::InboundFlood(_) => "inbound-flood",
        IncidentKind::SensorBlind(_) => "sensor-blind",
        IncidentKind::Isolated(_) => "isolated",
        IncidentKind::HostKey(_) => "host-key",
        IncidentKind::LockedOut(_) => "locked-out",
        IncidentKind::Demoted(_) => "demoted",
        IncidentKind::Neglect(_) => "neglect",
        IncidentKind::OrderRefused(_) => "order-refused",
        IncidentKind::Trial => "trial",
        IncidentKind::Recovery => "recovery",
        IncidentKind::Drill(_) => "drill",
        IncidentKind::Diverged(_) => "diverged",
        IncidentKind::Copied(_) => "copied",
        IncidentKind::RoutingFailed(_) => "routing-failed",
        IncidentKind::ForwardingFailed(_) => "forwarding-failed",
        IncidentKind::Certificate(..) => "certificate",
        IncidentKind::Database(_) => "database",
        IncidentKind::DatabaseDown(_) => "database-down",
        IncidentKind::Backup(_) => "backup",
        IncidentKind::Files(_) => "files",
        IncidentKind::Firewall(_) => "firewall",
        IncidentKind::Integrity(_) => "integrity",
        IncidentKind::Access(_) => "access-changed",
        IncidentKind::LoginFails(_) => "login-fails",
        IncidentKind::OpenPorts(_) => "open-ports",
        IncidentKind::Rebuild(_) => "rebuild",
        IncidentKind::Locked(_) => "locked",
        IncidentKind::Configuration(_) => "configuration",
        IncidentKind::ErrorPage(_) => "error-page",
    }
}
