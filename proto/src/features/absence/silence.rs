//! Silence is an absence: an urgent incident that no operator answers gives the mesh the rights of one, until he does.
//!
//! An *answer* is an order of any operator, or a login with the key of one. A command that only reads is none, because a script may run it.
//!
//! **Invariant.** Only an order renews a budget. So a hostile server that claims logins, or a hostile leader that makes up incidents, can
//! end or begin a silence, but cannot have more machines rented or switched off.

use super::Absence;
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::evidence;
use crate::incident::{Incident, IncidentKind};
use crate::incident_text::IncidentText;
use crate::limits::ABSENCE_MS_MAX;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::rules::Rule;
use crate::sign::Signed;
use crate::state::State;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The first mesh version in which silence is an absence, and in which a full disk counts without one.
pub(super) const SINCE: MeshVersion = MeshVersion(23);
pub const ANSWER_WITHIN_MS: u64 = 600_000;
/// In place of the admin who has begun an absence.
const NOBODY: &str = "nobody";

/// The incident whose lack of an answer has begun an absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub incident: u64,
    /// When that was opened.
    pub since_unix_ms: u64,
}

/// When an operator was last known to be there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answered {
    /// The log index of the last order.
    pub index: u64,
    /// The last login that has ended a silence.
    pub login_unix_ms: u64,
    /// How many rebuilds have begun in the silences since that order.
    pub rebuilds: u8,
}

impl State {
    /// Whether an admin has said that he is away. Only then is it known that a change of a server is not his.
    #[must_use]
    pub fn is_absence_declared(&self) -> bool {
        self.absence.as_ref().is_some_and(|absence| absence.silence.is_none())
    }

    /// Whether the present absence had begun at this log index.
    pub(crate) fn was_absent_at(&self, index: u64) -> bool {
        self.absence.as_ref().is_some_and(|absence| absence.index < index)
    }

    /// Whether a login would change anything now.
    #[must_use]
    pub fn awaits_answer(&self) -> bool {
        match &self.absence {
            Some(absence) => absence.silence.is_some(),
            None => self.unanswered_incidents().next().is_some(),
        }
    }

    /// The incident for which an absence is due, by these reports.
    pub(super) fn overdue_incident(&self, reports: &[&Report]) -> Option<&Incident> {
        let mut unanswered = self.unanswered_incidents().peekable();
        if self.absence.is_some() || unanswered.peek().is_none() || !Rule::Silence.holds() {
            return None;
        }
        let (now_unix_ms, login_unix_ms) = (self.time_of_majority(reports)?, self.last_login(reports));
        unanswered.find(|incident| {
            let is_late = now_unix_ms.saturating_sub(incident.opened_unix_ms) >= ANSWER_WITHIN_MS;
            is_late && login_unix_ms.is_none_or(|login| login < incident.opened_unix_ms)
        })
    }

    /// The login that ends the present silence, if these reports show one.
    pub(super) fn answering_login(&self, reports: &[&Report]) -> Option<u64> {
        let silence = self.absence.as_ref()?.silence?;
        self.last_login(reports).filter(|login| *login >= silence.since_unix_ms)
    }

    pub(crate) fn begin_silence(
        &mut self,
        index: u64,
        reports: &[Signed<Report>],
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        let reports = Vec::from_iter(reports.values());
        let incident = self.overdue_incident(&reports).ok_or(Reason::NotDue)?;
        let kind = incident.matter.clone();
        let silence = Silence { incident: incident.id, since_unix_ms: incident.opened_unix_ms };
        let now_unix_ms = self.time_of_majority(&reports).ok_or(Reason::NotDue)?;
        self.absence = Some(Absence {
            index,
            by: NOBODY.parse().expect("the name is valid"),
            until_unix_ms: now_unix_ms.saturating_add(ABSENCE_MS_MAX),
            rebuilds: self.answered.rebuilds,
            silence: Some(silence),
        });
        self.note(index, &kind, unix_ms, IncidentText::Unanswered);
        Ok(Outcome::Done)
    }

    /// Follows each order that an operator has signed.
    pub(crate) fn take_answer_by_order(&mut self, index: u64) {
        if self.version >= SINCE {
            self.answered = Answered { index, rebuilds: 0, ..self.answered };
            self.absence.take_if(|absence| absence.silence.is_some());
        }
    }

    /// The open incidents that are urgent, or by which the mesh has lost a server.
    fn unanswered_incidents(&self) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(|incident| {
            let has_lost_server =
                matches!(incident.matter, IncidentKind::NodeLost(_) | IncidentKind::NodeUnwell(_));
            self.version >= SINCE
                && incident.closed_unix_ms.is_none()
                && (incident.matter.is_urgent() || has_lost_server)
                && incident.id > self.answered.index
                && incident.opened_unix_ms > self.answered.login_unix_ms
        })
    }

    /// A server in quarantine is not believed, and no login is later than now.
    fn last_login(&self, reports: &[&Report]) -> Option<u64> {
        let believed = reports.iter().filter(|report| !self.quarantines.contains_key(&report.from));
        let claimed = believed.filter_map(|report| report.login_unix_ms()).max()?;
        Some(claimed.min(self.time_of_majority(reports)?))
    }
}
