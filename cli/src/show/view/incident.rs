//! Incidents, with node names instead of IDs.

use crate::json::{Incident, Line};
use crate::words::terminal_safe;
use stead_proto::incident;
use stead_proto::state::State;

/// All stored incidents, the newest first.
pub(crate) fn incidents(state: &State) -> Vec<Incident> {
    state.incidents.iter().rev().map(|one| incident(state, one)).collect()
}

pub(crate) fn incident(state: &State, incident: &incident::Incident) -> Incident {
    Incident {
        id: incident.id,
        matter: incident.matter.clone(),
        title: state.title_of(&incident.matter),
        open: incident.closed_unix_ms.is_none(),
        opened_unix_ms: incident.opened_unix_ms,
        closed_unix_ms: incident.closed_unix_ms,
        lines: incident
            .lines
            .iter()
            .map(|line| Line { unix_ms: line.unix_ms, text: terminal_safe(&line.to_string()) })
            .collect(),
        lines_dropped: incident.lines_dropped,
    }
}
