//! Begins and ends the operator's absence.
//!
//! **Invariant.** One that an admin has begun ends by his command, or when the clocks of a majority of voters are past its
//! end; a leader cannot end it earlier. [`super::silence`] has the other kind.

use super::{Absence, silence};
use crate::command::Outcome;
use crate::evidence;
use crate::features::fence::spec::FencePolicy;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::{ABSENCE_MS_MAX, DAY_MS};
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::roster::Operator;
use crate::sign::Signed;
use crate::state::State;
use alloc::vec::Vec;

/// A report that is further behind the clocks of a majority may be from a problem that has ended.
const REPORT_AGE_MS_MAX: u64 = 60_000;

impl State {
    /// When the fence policy expires. An absence prolongs it.
    #[must_use]
    pub fn fence_until_unix_ms(&self, policy: &FencePolicy) -> u64 {
        self.absence.iter().map(|absence| absence.until_unix_ms).fold(policy.until_unix_ms, u64::max)
    }

    /// Whether these reports show that the absence has run out, or that the operator is back.
    pub(crate) fn is_absence_over(&self, reports: &[&Report]) -> bool {
        let has_run_out = |absence: &Absence| self.time_of_majority(reports) >= Some(absence.until_unix_ms);
        self.absence.as_ref().is_some_and(has_run_out) || self.answering_login(reports).is_some()
    }

    /// Whether a node's own report shows a disk that has been full for `ms`. Nobody may be there to free it, so the node
    /// then counts as lost.
    pub(crate) fn is_full_for(&self, node: NodeId, ms: u32, reports: &[&Report]) -> bool {
        let shows = |report: &&Report| {
            report.from == node
                && report.full_ms() >= Some(ms)
                && self
                    .time_of_majority(reports)
                    .is_some_and(|now| now <= report.unix_ms.saturating_add(REPORT_AGE_MS_MAX))
        };
        (self.version >= silence::SINCE || self.absence.is_some()) && reports.iter().any(shows)
    }

    /// The latest time that the clocks of a majority of voters have reached.
    pub(crate) fn time_of_majority(&self, reports: &[&Report]) -> Option<u64> {
        let of_voters = reports.iter().filter(|report| self.config.voters.contains(&report.from));
        let mut clocks: Vec<u64> = of_voters.map(|report| report.unix_ms).collect();
        clocks.sort_unstable();
        clocks.get(clocks.len().checked_sub(self.config.majority())?).copied()
    }

    /// A new absence renews the budgets for fences and rebuilds.
    pub(crate) fn set_absence(
        &mut self,
        index: u64,
        until_unix_ms: Option<u64>,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let lasts_ms = until_unix_ms.map(|until| until.saturating_sub(unix_ms));
        if lasts_ms > Some(ABSENCE_MS_MAX) {
            return Err(Reason::AbsenceTooLong.into());
        }
        let by = by.name.clone();
        self.absence = until_unix_ms.map(|until_unix_ms| Absence {
            index,
            by: by.clone(),
            until_unix_ms,
            rebuilds: 0,
            silence: None,
        });
        let line = match lasts_ms {
            Some(ms) => {
                self.fences_spent = 0;
                IncidentText::AbsenceBegun { by, days: (ms + DAY_MS / 2) / DAY_MS }
            }
            None => IncidentText::AbsenceEnded,
        };
        self.note(index, &IncidentKind::Roster, unix_ms, line);
        Ok(Outcome::Done)
    }

    pub(crate) fn end_absence(
        &mut self,
        index: u64,
        reports: &[Signed<Report>],
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        let reports = Vec::from_iter(reports.values());
        if !self.is_absence_over(&reports) {
            return Err(Reason::NotDue.into());
        }
        if let Some(login_unix_ms) = self.answering_login(&reports) {
            self.answered.login_unix_ms = login_unix_ms;
        }
        if let Some(Absence { rebuilds, silence: Some(_), .. }) = self.absence.take() {
            self.answered.rebuilds = rebuilds;
        }
        self.note(index, &IncidentKind::Roster, unix_ms, IncidentText::AbsenceEnded);
        Ok(Outcome::Done)
    }
}
