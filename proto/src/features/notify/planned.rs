//! Tells what an operator's own command brings with it, or the site's return to its home, from what nobody expected.
//!
//! **Invariant.** The loss of a server is never planned, and neither is anything that takes longer than [`PLANNED_MS_MAX`].

use super::kinds::{is_loss, is_passing};
use crate::incident::{Incident, IncidentKind, Line};
use crate::incident_text::{Cause, IncidentText};
use crate::state::State;
use core::ops::RangeInclusive;

/// An application starts, and a database follows a move and has its copy again, within this time.
const PLANNED_MS_MAX: u64 = 60_000;
/// The log may record a drain's move a moment after its first effect.
const EARLY_MS_MAX: u64 = 5_000;
/// From a server's last report until the log has its loss.
const LOSS_RECORDED_MS_MAX: u64 = 5_000;

/// The times at which operators have given orders.
pub(super) struct Orders<'a> {
    pub(super) state: &'a State,
    /// From the beginning of the last sync to its end or to now. The log has no times of it.
    pub(super) sync_unix_ms: Option<RangeInclusive<u64>>,
}

impl Orders<'_> {
    /// Whether an incident is so far only what an order brings with it.
    pub(super) fn explain(&self, incident: &Incident, now_unix_ms: u64) -> bool {
        let (opened, end) = (incident.opened_unix_ms, incident.closed_unix_ms.unwrap_or(now_unix_ms));
        let lasted_ms = end.saturating_sub(opened);
        let texts = || incident.lines.iter().map(|line| line.remark.as_ref());
        if matches!(incident.matter, IncidentKind::Move(_)) {
            let is_expected = |text| is_order(text) || matches!(text, Some(IncidentText::Serves { .. }));
            return lasted_ms < PLANNED_MS_MAX && (texts().all(is_expected) || self.is_during_sync(opened));
        }
        let may_follow = is_passing(&incident.matter) && !texts().any(is_loss);
        may_follow && self.explain_time(opened, lasted_ms)
    }

    /// Whether an incident only records what an operator has ordered, and nobody gains or loses trust by it.
    pub(super) fn have_made(incident: &Incident) -> bool {
        let is_news = |line: &Line| line.remark.as_ref().is_none_or(is_news_of_roster);
        incident.matter == IncidentKind::Roster && !incident.lines.iter().any(is_news)
    }

    /// Whether an outage is so far only what an order brings with it. The loss of a server is recorded a moment after it has begun one.
    pub(super) fn explain_outage(&self, began_unix_ms: u64, lasted_ms: u64) -> bool {
        let meanwhile =
            began_unix_ms..began_unix_ms.saturating_add(lasted_ms).saturating_add(LOSS_RECORDED_MS_MAX);
        let is_cause = |incident: &Incident| {
            matches!(incident.matter, IncidentKind::NodeLost(_))
                && meanwhile.contains(&incident.opened_unix_ms)
        };
        self.explain_time(began_unix_ms, lasted_ms) && !self.state.incidents.iter().any(is_cause)
    }

    fn explain_time(&self, began_unix_ms: u64, lasted_ms: u64) -> bool {
        let is_after = |ordered: u64| {
            (ordered.saturating_sub(EARLY_MS_MAX)..ordered.saturating_add(PLANNED_MS_MAX))
                .contains(&began_unix_ms)
        };
        let mut lines = self.state.incidents.iter().flat_map(|incident| &incident.lines);
        let follows_move = lines.any(|line| is_order(line.remark.as_ref()) && is_after(line.unix_ms));
        lasted_ms < PLANNED_MS_MAX && (follows_move || self.is_during_sync(began_unix_ms))
    }

    fn is_during_sync(&self, unix_ms: u64) -> bool {
        let Some(sync) = &self.sync_unix_ms else { return false };
        (*sync.start()..sync.end().saturating_add(EARLY_MS_MAX)).contains(&unix_ms)
    }
}

const fn is_order(text: Option<&IncidentText>) -> bool {
    matches!(
        text,
        Some(
            IncidentText::Ordered { .. }
                | IncidentText::DrillBegun { .. }
                | IncidentText::DrillBack { .. }
                | IncidentText::Moved { cause: Cause::Drained { .. } | Cause::Returned { .. }, .. }
        )
    )
}

/// A server gets another address without an order. The thief of an admin's key would add a key or a server of his own.
const fn is_news_of_roster(text: &IncidentText) -> bool {
    matches!(
        text,
        IncidentText::AddressChanged { .. }
            | IncidentText::Admitted { .. }
            | IncidentText::AdmittedOnProbation { .. }
            | IncidentText::Invited { .. }
            | IncidentText::OperatorMade { .. }
            | IncidentText::OperatorChanged { .. }
            | IncidentText::OperatorDismissed { .. }
    )
}
