//! The core's part in a quarantine (rule P16): when one is proposed, and when a flood leads to an isolation instead.

use super::{Effect, Mesh, Now};
use crate::command::Command;
use crate::flood::monitor::ThrottleState;
use crate::id::NodeId;
use crate::marks::Mark;
use crate::report::Report;
use crate::state::{QUARANTINE_SINCE, State};
use crate::time::Instant;
use alloc::{collections::BTreeSet, vec::Vec};

impl Mesh {
    /// The command that puts a demoted node into quarantine, if one is due.
    pub(in crate::mesh) fn unrecorded_quarantine(&self, now: Now) -> Option<Command> {
        let demoted = self.sanctions.demoted.iter().filter(|node| !self.state.quarantines.contains_key(node));
        let certificate = demoted
            .filter(|node| self.state.version >= QUARANTINE_SINCE && self.trusts(**node))
            .flat_map(|node| self.sanctions.quorum.quarantine_certificates(*node))
            .find(|certificate| self.state.check_quarantine(certificate).is_ok())?;
        Some(Command::Quarantine { certificate, unix_ms: now.unix_ms })
    }

    /// Acts on the quarantines that have begun or ended since the state `before`.
    pub(in crate::mesh) fn follow_quarantines(
        &mut self,
        now: Instant,
        before: &State,
        out: &mut Vec<Effect>,
    ) {
        if before.quarantines.keys().eq(self.state.quarantines.keys()) {
            return;
        }
        Mark::Quarantined.hit();
        for node in before.quarantines.keys().filter(|node| !self.state.quarantines.contains_key(node)) {
            self.sanctions.quorum.end_demotion(*node);
            self.findings.self_reports.retain(|other| other != *node);
        }
        self.sanctions.expedite(now);
        self.demote(now, out);
    }

    /// The peers whose flood does not isolate them yet. During an absence it cannot be the operator's, and a flood that the kernel does
    /// not hold is stopped only by an isolation.
    pub(super) fn excused(&self, now: Instant) -> BTreeSet<NodeId> {
        let state = &self.state;
        if state.version < QUARANTINE_SINCE || state.absence.is_some() {
            return BTreeSet::new();
        }
        let is_held = |report: &Report| {
            report.traffic.posture != ThrottleState::Unlimited && report.traffic.meddled.is_none()
        };
        let is_excused = |peer: &NodeId| {
            let since = self.findings.self_reports.first_flood(*peer);
            since.is_none_or(|since| now.since(since) < state.site.charter.isolate_after())
                && self.peer_table.last_report(*peer).is_some_and(is_held)
        };
        self.peers().filter(is_excused).collect()
    }
}
