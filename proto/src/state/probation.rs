//! Readmission of an isolated node: only by operator command, with a new identity, and on probation.
//!
//! On probation a node follows the log and is monitored like any other, but it neither votes nor holds an
//! endpoint. Afterwards it gets the role that the operator chose.
//!
//! Probation ends by `stead undrain`, or when a majority of voters have signed that they reach the node and
//! that their clocks are past the end. No operator needs to be present, and a leader cannot end it early.

use super::State;
use crate::command::Outcome;
use crate::evidence;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::roster::{Member, Operator, Role, Standing};
use crate::sign::Signed;

impl State {
    pub(super) fn readmit(
        &mut self,
        index: u64,
        old: NodeId,
        member: Member,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let node = self.members.get(&old).ok_or(Reason::NoSuchNode { node: old })?.name.clone();
        if !self.is_isolated(old) {
            return Err(Reason::NothingToReadmit { node }.into());
        }
        let Standing::Probation { then, .. } = member.standing else {
            return Err(Reason::ReadmitOnProbation { node }.into());
        };
        if member.role != Role::Learner || member.name != node {
            return Err(Reason::ReadmitAsLearner { node }.into());
        }
        // A refused command must change nothing, so remove the old node only if the new one is accepted.
        let mut next = self.clone();
        next.remove(index, old, by, unix_ms)?;
        next.check_votes(None, then)?;
        next.admit(index, member, by, unix_ms)?;
        *self = next;
        Ok(Outcome::Done)
    }

    pub(super) fn end_probation(
        &mut self,
        index: u64,
        node: NodeId,
        reports: &[Signed<Report>],
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let verified = evidence::verified(self, reports);
        let (agree, needed) = (self.count_probation_ended(verified.values(), node), self.config.majority());
        if agree < needed {
            return Err(Reason::ProbationGoesOn { agree, node: self.name_of(node), needed }.into());
        }
        let over = IncidentText::ProbationOver { node: self.name_of(node) };
        self.finish_probation(index, node, over, unix_ms)
    }

    /// Counts the voters that reach `node` and whose clocks are past the end of its probation.
    #[must_use]
    pub fn count_probation_ended<'a>(
        &self,
        reports: impl IntoIterator<Item = &'a Report>,
        node: NodeId,
    ) -> usize {
        let Some(Standing::Probation { until_unix_ms, .. }) =
            self.members.get(&node).map(|member| member.standing)
        else {
            return 0;
        };
        let agrees = |report: &&Report| {
            report.hears(node) && report.unix_ms >= until_unix_ms && self.config.voters.contains(&report.from)
        };
        reports.into_iter().filter(agrees).count()
    }

    pub(super) fn finish_probation(
        &mut self,
        index: u64,
        node: NodeId,
        incident_text: IncidentText,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let member = self.members.get(&node).ok_or(Reason::NoSuchNode { node })?;
        let Standing::Probation { then, .. } = member.standing else {
            return Err(Reason::NotOnProbation { node: member.name.clone() }.into());
        };
        if self.is_isolated(node) {
            return Err(Reason::IsolatedMeanwhile { node: self.name_of(node) }.into());
        }
        // If the voters are full by now, the node stays a learner until an operator changes its role.
        let then = if self.check_votes(Some(node), then).is_ok() { then } else { Role::Learner };
        if let Some(member) = self.members.get_mut(&node) {
            (member.role, member.standing) = (then, Standing::Active);
        }
        self.roster_index = index;
        self.note(index, &IncidentKind::Roster, unix_ms, incident_text);
        Ok(Outcome::Done)
    }
}
