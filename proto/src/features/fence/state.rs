//! Fences isolated nodes, within the limits of the operator's fence policy.
//!
//! **Invariant.** Each attempt needs signed reports from a majority of voters which show that they have
//! isolated the node and that, by their clocks, the policy has not expired and the previous attempt has had
//! its time. A minority therefore cannot fence a node, retry early or use an expired policy. All nodes share
//! one budget.

use super::spec::{ATTEMPT_MS, ATTEMPTS_MAX};
use super::{Fenced, Fencing};
use crate::command::Outcome;
use crate::evidence;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::sign::Signed;
use crate::state::State;
use crate::text::bounded_text;
use alloc::vec::Vec;

impl State {
    /// The attempt that these reports allow, as it would be recorded at `index`.
    ///
    /// # Errors
    /// A [`Refusal`] that names the unmet condition.
    pub fn next_fencing<'a>(
        &self,
        index: u64,
        node: NodeId,
        reports: impl IntoIterator<Item = &'a Report>,
    ) -> Result<Fencing, Refusal> {
        let name = self.name_of(node);
        let Some(policy) = &self.site.fence else {
            return Err(Reason::FenceUnwarranted { node: name }.into());
        };
        if !self.is_isolated(node) {
            return Err(Reason::FenceTrusted { node: name }.into());
        }
        let before = self.fences.get(&node);
        if before.is_none() && self.fences_spent >= policy.nodes_max {
            return Err(Reason::FenceSpent { node: name }.into());
        }
        let attempt = before.map_or(1, |before| before.attempt.saturating_add(1));
        if attempt > ATTEMPTS_MAX {
            return Err(Reason::FenceGivenUp { node: name }.into());
        }
        let failed =
            |before: &Fencing| before.outcome.as_ref().is_some_and(|outcome| outcome.failed.is_some());
        if before.is_some_and(|before| before.outcome.is_some() && !failed(before)) {
            return Err(Reason::FenceDone { node: name }.into());
        }
        let running = before.filter(|before| !failed(before));
        let not_before = running.map_or(0, |before| before.since_unix_ms.saturating_add(ATTEMPT_MS));
        let agrees = |report: &&Report| {
            self.config.voters.contains(&report.from)
                && report.isolated.contains(&node)
                && (not_before..self.fence_until_unix_ms(policy)).contains(&report.unix_ms)
        };
        let mut clocks: Vec<u64> = reports.into_iter().filter(agrees).map(|report| report.unix_ms).collect();
        if clocks.len() < self.config.majority() {
            return Err(Reason::FenceTooEarly { node: name }.into());
        }
        let by = self.fencer(&policy.by, node, attempt).ok_or(Reason::FenceByNobody { node: name })?;
        // Use the median, so that one wrong clock cannot delay the next attempt.
        clocks.sort_unstable();
        let since_unix_ms = clocks.get((clocks.len() - 1) / 2).copied().unwrap_or_default();
        Ok(Fencing { attempt, epoch: index, by, since_unix_ms, outcome: None })
    }

    /// The node that makes an attempt. The named voters take turns, from a starting point that no node can
    /// choose.
    fn fencer(&self, by: &[Name], node: NodeId, attempt: u32) -> Option<NodeId> {
        let is_named = |voter: &NodeId| {
            by.is_empty() || self.members.get(voter).is_some_and(|member| by.contains(&member.name))
        };
        let able: Vec<NodeId> = self
            .config
            .voters
            .iter()
            .copied()
            .filter(is_named)
            .filter(|voter| !self.is_isolated(*voter))
            .collect();
        let turn = node.0.wrapping_add(attempt.into()).checked_rem(u64::try_from(able.len()).ok()?)?;
        able.get(usize::try_from(turn).ok()?).copied()
    }

    pub(crate) fn order_fencing(
        &mut self,
        index: u64,
        node: NodeId,
        reports: &[Signed<Report>],
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let verified = evidence::verified(self, reports);
        let fencing = self.next_fencing(index, node, verified.values())?;
        let (by, attempt) = (self.name_of(fencing.by), fencing.attempt);
        let begun = IncidentText::FenceBegun { by, node: self.name_of(node), attempt };
        self.note(index, &IncidentKind::Isolated(node), unix_ms, begun);
        if self.fences.insert(node, fencing).is_none() {
            self.fences_spent = self.fences_spent.saturating_add(1);
        }
        Ok(Outcome::Done)
    }

    /// The result in `report`, if its author made the current attempt and no result is recorded yet.
    #[must_use]
    pub fn new_fencing_result<'a>(&self, node: NodeId, report: &'a Report) -> Option<&'a Fenced> {
        let fencing = self.fences.get(&node).filter(|fencing| fencing.by == report.from)?;
        let told = report.fenced.iter().find(|told| told.node == node && told.epoch == fencing.epoch);
        told.filter(|_| fencing.outcome.is_none())
    }

    pub(crate) fn record_fencing(
        &mut self,
        index: u64,
        node: NodeId,
        report: &Signed<Report>,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let report = evidence::verify(self, report).ok_or(Refusal::Signature)?;
        let Some(told) = self.new_fencing_result(node, &report).cloned() else {
            return Err(Reason::FenceNoNews { node: self.name_of(node) }.into());
        };
        let by = self.name_of(report.from);
        let ended = match &told.failed {
            None => IncidentText::Fenced { by, node: self.name_of(node) },
            Some(output) => IncidentText::FenceFailed { by, output: bounded_text(output) },
        };
        self.note(index, &IncidentKind::Isolated(node), unix_ms, ended);
        let fencing = self.fences.get_mut(&node).ok_or(Reason::NoSuchNode { node })?;
        fencing.outcome = Some(told);
        Ok(Outcome::Done)
    }
}
