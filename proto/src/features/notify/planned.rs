//! Tells the incidents of an operator's own move, drain or drill from those that nobody expected.
//!
//! **Invariant.** An outage is never planned, and neither is anything that takes longer than [`PLANNED_MS_MAX`].

use crate::incident::{Incident, IncidentKind, Line};
use crate::incident_text::{Cause, IncidentText};
use crate::state::State;

/// A database follows a move and has its copy again within this time.
const PLANNED_MS_MAX: u64 = 60_000;

impl State {
    /// Whether an incident is so far only what a planned move brings with it.
    pub(crate) fn is_planned(&self, incident: &Incident, now_unix_ms: u64) -> bool {
        let end_unix_ms = incident.closed_unix_ms.unwrap_or(now_unix_ms);
        let is_short = end_unix_ms.saturating_sub(incident.opened_unix_ms) < PLANNED_MS_MAX;
        let texts = || incident.lines.iter().map(|line| line.remark.as_ref());
        if matches!(incident.matter, IncidentKind::Move(_)) {
            let is_expected = |text| is_order(text) || matches!(text, Some(IncidentText::Serves { .. }));
            return is_short && texts().all(is_expected);
        }
        let is_near = |line: &Line| line.unix_ms.abs_diff(incident.opened_unix_ms) < PLANNED_MS_MAX;
        let mut lines = self.incidents.iter().flat_map(|other| &other.lines);
        matches!(incident.matter, IncidentKind::Database(_))
            && is_short
            && texts().all(is_switchover)
            && lines.any(|line| is_order(line.remark.as_ref()) && is_near(line))
    }
}

const fn is_order(text: Option<&IncidentText>) -> bool {
    matches!(
        text,
        Some(
            IncidentText::Ordered { .. }
                | IncidentText::DrillBegun { .. }
                | IncidentText::DrillBack { .. }
                | IncidentText::Moved { cause: Cause::Drained { .. }, .. }
        )
    )
}

const fn is_switchover(text: Option<&IncidentText>) -> bool {
    matches!(
        text,
        Some(
            IncidentText::DatabaseMoved { .. }
                | IncidentText::DatabaseAlone { .. }
                | IncidentText::DatabaseSafe { .. }
        )
    )
}
