//! Incidents, with node names instead of IDs.

use crate::json::{Incident, Line};
use crate::words::harmless;
use stead_proto::incident::{self, Matter};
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
            .map(|l| Line { unix_ms: l.unix_ms, text: harmless(&l.to_string()) })
            .collect(),
        lines_dropped: incident.lines_dropped,
    }
}

const fn word(matter: &Matter) -> &'static str {
    match matter {
        Matter::Move(_) => "move",
        Matter::Vacant(_) => "vacant",
        Matter::NodeLost(_) => "node-lost",
        Matter::ServiceDown(_, _) => "service-down",
        Matter::NodeUnwell(_) => "node-unwell",
        Matter::Voters => "voters",
        Matter::Roster => "roster",
        Matter::OutboundFlood(_) => "outbound-flood",
        Matter::InboundFlood(_) => "inbound-flood",
        Matter::SensorBlind(_) => "sensor-blind",
        Matter::Isolated(_) => "isolated",
        Matter::HostKey(_) => "host-key",
        Matter::LockedOut(_) => "locked-out",
        Matter::Demoted(_) => "demoted",
        Matter::Neglect(_) => "neglect",
        Matter::OrderRefused(_) => "order-refused",
        Matter::Trial => "trial",
        Matter::Recovery => "recovery",
        Matter::Drill(_) => "drill",
        Matter::Diverged(_) => "diverged",
        Matter::Copied(_) => "copied",
        Matter::RoutingFailed(_) => "routing-failed",
    }
}
