//! Drills: a healthy endpoint is moved away and back to test failover.
//!
//! **Invariant.** At most one drill runs in the mesh, and never on an endpoint that is already moving. A
//! drill that its operator never ended blocks others for [`DRILL_MS_MAX`], by the operators' clocks.

use super::State;
use crate::command::Outcome;
use crate::id::Name;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::DRILL_MS_MAX;
use crate::order::Drill;
use crate::reason::{Reason, Refusal};
use crate::roster::Operator;
use crate::text::bounded_text;

impl State {
    pub(super) fn drill(
        &mut self,
        index: u64,
        endpoint: &Name,
        step: Drill,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let kind = IncidentKind::Drill(endpoint.clone());
        match step {
            Drill::There(to) => {
                self.check_no_drill(endpoint, unix_ms)?;
                let from = self
                    .plans
                    .get(endpoint)
                    .and_then(|plan| plan.seats.first())
                    .map(|successor| successor.node);
                self.move_to_front(index, endpoint, to)?;
                self.end_stale_drills(unix_ms);
                let (from, to) = (self.name_of(from.unwrap_or_default()), self.name_of(to));
                let (by, endpoint) = (by.name.clone(), endpoint.clone());
                self.note(index, &kind, unix_ms, IncidentText::DrillBegun { by, endpoint, from, to });
            }
            Drill::Back(to) => {
                self.check_drilled(&kind)?;
                self.move_to_front(index, endpoint, to)?;
                self.note(index, &kind, unix_ms, IncidentText::DrillBack { to: self.name_of(to) });
            }
            Drill::Price(ms) => {
                self.check_drilled(&kind)?;
                self.record_price(endpoint, ms);
            }
            Drill::Over(result) => {
                self.check_drilled(&kind)?;
                self.close(&kind, unix_ms, IncidentText::DrillResult { text: bounded_text(&result) });
            }
        }
        Ok(Outcome::Done)
    }

    /// The endpoint and start time of the running drill.
    fn drill_under_way(&self) -> Option<(&Name, u64)> {
        self.incidents.iter().filter(|incident| incident.closed_unix_ms.is_none()).find_map(|incident| {
            let IncidentKind::Drill(endpoint) = &incident.matter else { return None };
            Some((endpoint, incident.opened_unix_ms))
        })
    }

    fn check_no_drill(&self, endpoint: &Name, unix_ms: u64) -> Result<(), Refusal> {
        if let Some((other, since)) = self.drill_under_way()
            && unix_ms.saturating_sub(since) < DRILL_MS_MAX
        {
            return Err(Reason::DrillUnderWay { endpoint: other.clone() }.into());
        }
        if self.incidents.open(&IncidentKind::Move(endpoint.clone())).is_some() {
            return Err(Reason::MovesAlready { endpoint: endpoint.clone() }.into());
        }
        Ok(())
    }

    fn check_drilled(&self, kind: &IncidentKind) -> Result<(), Refusal> {
        match self.incidents.open(kind) {
            Some(_) => Ok(()),
            None => Err(Reason::NoDrill.into()),
        }
    }

    fn end_stale_drills(&mut self, unix_ms: u64) {
        while let Some((endpoint, _)) = self.drill_under_way() {
            let kind = IncidentKind::Drill(endpoint.clone());
            self.close(&kind, unix_ms, IncidentText::DrillInterrupted);
        }
    }
}
