//! Applies plan changes. Each needs a justification that every node can verify.

use super::State;
use crate::codec::versions::MeshVersion;
use crate::command::{Outcome, PlanReason};
use crate::evidence;
use crate::id::Name;
use crate::incident::IncidentKind;
use crate::incident_text::{Cause, IncidentText};
use crate::limits::GATE_SLACK_MAX;
use crate::plan::{Plan, Successor};
use crate::reason::{Reason, Refusal};
use alloc::{collections::BTreeSet, vec::Vec};

/// The first version that stores [`Plan::renews`].
const RENEWS_SINCE: MeshVersion = MeshVersion(8);
/// Before this version, only a refresh for the same holder has it.
const ALWAYS_RENEWS_SINCE: MeshVersion = MeshVersion(16);

impl State {
    pub(super) fn plan(
        &mut self,
        index: u64,
        endpoint: &Name,
        parent: u64,
        seats: Vec<Successor>,
        reason: &PlanReason,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let spec = self
            .site
            .endpoints
            .get(endpoint)
            .ok_or_else(|| Reason::NoSuchEndpoint { endpoint: endpoint.clone() })?;
        let lease_ms = spec.lease_ms;
        let newest = self.plans.get(endpoint).map_or(0, |plan| plan.index);
        if parent != newest {
            return Err(Refusal::Stale { base: parent, newest });
        }
        self.check_successors(&seats)?;
        let first = seats.first().map(|successor| self.name_of(successor.node)).unwrap_or_default();
        let keeps_holder = |parent: &&Plan| {
            *reason == PlanReason::Refresh
                && parent.successor(0).map(|seat| seat.node) == seats.first().map(|seat| seat.node)
        };
        let renewed = self.plans.get(endpoint).filter(|parent| {
            self.version >= ALWAYS_RENEWS_SINCE || (self.version >= RENEWS_SINCE && keeps_holder(parent))
        });
        let renews = renewed.map(Plan::origin);
        let plan = Plan { index, lease_ms, seats, renews };
        plan.check().map_err(|why| Reason::PlanUnsound { why })?;
        let moved = self.check_reason(endpoint, &plan.seats, reason)?;
        if let Some(holder) = plan.seats.first().filter(|_| moved.is_some()) {
            self.record_move(endpoint, holder.node, false);
        }
        self.plans.insert(endpoint.clone(), plan);
        if let Some(moved) = moved {
            if matches!(&moved, IncidentText::Moved { cause, .. } if cause.is_of_application()) {
                self.rehearse_after_failure(index);
            }
            let kind = IncidentKind::Move(endpoint.clone());
            let serves = IncidentText::Serves { node: first };
            // Lists show only the last line, beside a title that speaks of a move.
            let is_called_off = matches!(moved, IncidentText::MoveCalledOff { .. });
            let (line, last_line) = if is_called_off { (serves, moved) } else { (moved, serves) };
            self.note(index, &kind, unix_ms, line);
            self.close(&kind, unix_ms, last_line);
        }
        Ok(Outcome::Done)
    }

    fn check_successors(&self, seats: &[Successor]) -> Result<(), Reason> {
        let nodes: BTreeSet<_> = seats.iter().map(|seat| seat.node).collect();
        // Require all candidates. Otherwise a hostile leader that holds an endpoint could drop its
        // successors.
        if seats.is_empty() || nodes.len() != seats.len() || nodes != self.candidates() {
            return Err(Reason::PlanSeats);
        }
        if seats.iter().any(|seat| u64::from(seat.slack_ms) > GATE_SLACK_MAX.as_ms()) {
            return Err(Reason::PlanSlack);
        }
        Ok(())
    }

    /// Verifies the justification. Returns the incident line if the holder changed.
    fn check_reason(
        &self,
        endpoint: &Name,
        seats: &[Successor],
        reason: &PlanReason,
    ) -> Result<Option<IncidentText>, Reason> {
        let first = seats.first().map(|seat| seat.node).unwrap_or_default();
        let Some(parent) = self.plans.get(endpoint) else {
            return match reason {
                PlanReason::First => Ok(None),
                PlanReason::Refresh | PlanReason::Witnessed { .. } => Err(Reason::PlanMissing),
            };
        };
        let holder = parent.seats.first().map(|seat| seat.node).unwrap_or_default();
        match reason {
            PlanReason::First => Err(Reason::PlanThere),
            PlanReason::Refresh if first == holder || !self.candidates().contains(&holder) => Ok(None),
            PlanReason::Refresh => Err(Reason::RefreshMoves),
            PlanReason::Witnessed { reports, because, cause } => {
                let reports = evidence::verified(self, reports);
                let voters = reports.values().filter(|report| self.config.voters.contains(&report.from));
                let witnesses = evidence::promised_to(voters, endpoint, parent.index, first);
                let (signed, needed) = (witnesses.len(), self.config.takeover_quorum());
                if signed < needed {
                    return Err(Reason::NotSucceeded { signed, voters: self.config.voters.len(), needed });
                }
                let cause = Cause::of(cause.clone(), because);
                if let Cause::CalledOff { why } = cause {
                    return Ok(Some(IncidentText::MoveCalledOff { to: self.name_of(holder), why }));
                }
                Ok(Some(IncidentText::Moved { from: self.name_of(holder), to: self.name_of(first), cause }))
            }
        }
    }
}
