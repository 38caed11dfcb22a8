//! Enforces isolations and demotions, and produces their log entries and incident lines.
//!
//! **Invariant.** Every verdict is verified before it reaches this module.

use super::{Effect, JUDGE_EVERY, Mesh, Now, Task};
use crate::command::Command;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::serves;
use crate::isolation::Certificate;
use crate::lease::Readiness;
use crate::marks::Mark;
use crate::roster::Member;
use crate::time::Instant;
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

impl Mesh {
    /// Enforces each new isolation, whether it comes from a certificate or from the log.
    pub(in crate::mesh) fn enforce_isolations(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.sanctions.quorum.has_isolations() {
            return;
        }
        let isolated = self.sanctions.quorum.isolated();
        let new =
            isolated.difference(&self.sanctions.isolated).filter_map(|node| self.state.members.get(node));
        let new: Vec<Member> = new.cloned().collect();
        let any = !new.is_empty();
        for member in new {
            let node = member.id;
            self.sanctions.isolated.insert(node);
            self.sanctions.trusted.retain(|trusted| *trusted != node);
            let evidence = self.findings.evidence(node);
            if !evidence.is_empty() {
                self.sanctions.kept.insert(node, evidence);
            }
            if node == self.me {
                Mark::IsolatedItself.hit();
                self.stop_for_isolation(now, out);
                self.joining.isolate();
                out.push(Effect::IsolateSelf);
                continue;
            }
            let distrust = Effect::Task(Task::Distrust(member.id));
            out.extend([Effect::Isolate(Box::new(member)), distrust]);
            if self.raft.leader == Some(node) {
                self.election.forget_rejected_leader(now);
            }
        }
        if any {
            self.publish_rejected_leaders(now, out);
            self.forget_untrusted();
            self.forwarding.expedite();
            self.sync_check_targets(now);
            self.reporter.expedite();
            self.leader_loop.expedite(now);
            self.sanctions.due = self.sanctions.due.min(now.after(JUDGE_EVERY));
            self.reconsider_all(now, out);
        }
    }

    /// The commands that record isolations which are not in the log yet.
    pub(in crate::mesh) fn unrecorded(&self, unix_ms: u64) -> Vec<Command> {
        let unrecorded = self.unrecorded_isolations();
        unrecorded
            .map(|(_, certificate)| Command::Isolate { certificate: certificate.clone(), unix_ms })
            .collect()
    }

    /// The isolations that the log would accept but does not have yet.
    pub(in crate::mesh) fn unrecorded_isolations(&self) -> impl Iterator<Item = (NodeId, &Certificate)> {
        let isolated = self.sanctions.quorum.isolated().into_iter();
        let certificates = isolated.filter_map(|node| Some((node, self.sanctions.quorum.certificate(node)?)));
        certificates.filter(|(_, certificate)| self.state.check_certificate(certificate).is_ok())
    }

    /// The missing incident lines about demotions: their evidence and their end.
    pub(in crate::mesh) fn demotion_notes(&self, now: Now) -> Vec<Command> {
        let open_incident = |node| self.state.incidents.open(&IncidentKind::Demoted(node));
        let note = |node, incident_text, closes| {
            Command::note(
                self.state.version,
                IncidentKind::Demoted(node),
                Some(incident_text),
                closes,
                now.unix_ms,
            )
        };
        let mut notes = Vec::new();
        for (subject, _, accusations) in self.sanctions.quorum.cases() {
            let node = subject.node;
            // A quarantine has an incident of its own.
            let is_covered =
                || self.state.quarantines.contains_key(&node) || self.unrecorded_quarantine(now).is_some();
            if self.is_demoted(now.at, node)
                && open_incident(node).is_none()
                && !self.state.is_isolated(node)
                && !is_covered()
            {
                notes.push(note(node, IncidentText::Demoted { node: self.state.name_of(node) }, false));
                notes.extend(
                    accusations.map(|accusation| note(node, self.state.accusation_line(accusation), false)),
                );
                notes.extend(self.shown_wrong(node).map(|shown| note(node, shown, false)));
            }
        }
        let over = self
            .state
            .members
            .keys()
            .filter(|node| open_incident(**node).is_some() && !self.is_demoted(now.at, **node));
        let again = |node: &NodeId| IncidentText::DemotionOver { node: self.state.name_of(*node) };
        notes.extend(over.map(|node| note(*node, again(node), true)));
        notes
    }

    /// Updates the demoted nodes, and the endpoints that this node must give up if it is one of them.
    pub(in crate::mesh) fn demote(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let mut demoted = self.sanctions.quorum.demoted(now);
        demoted.extend(self.state.quarantines.keys());
        let before = core::mem::replace(&mut self.sanctions.demoted, demoted);
        let yielded = self.state.site.endpoints.keys().filter(|name| self.has_to_yield(now, name, self.me));
        let yielded: BTreeSet<Name> = yielded.cloned().collect();
        self.stalled_leaders.reject_demoted(now, self.led_by(now), &self.sanctions.demoted);
        if before != self.sanctions.demoted {
            self.forwarding.expedite();
            if self.raft.leader.is_some_and(|leader| self.sanctions.demoted.contains(&leader)) {
                Mark::DemotedLeader.hit();
                self.election.forget_rejected_leader(now);
            }
            self.publish_rejected_leaders(now, out);
        }
        if yielded != self.sanctions.yielded {
            self.sanctions.yielded = yielded;
            self.reporter.expedite();
            self.reconsider_all(now, out);
        }
    }

    /// Whether a node must give up an endpoint: it is demoted and another node is ready. The evidence may be
    /// forged, so the last healthy server keeps serving.
    pub(in crate::mesh) fn has_to_yield(&self, now: Instant, endpoint: &Name, node: NodeId) -> bool {
        self.sanctions.demoted.contains(&node) && self.another_is_ready(now, endpoint, node)
    }

    /// Whether another node in the plan is ready, could start the site, and is not demoted. Nodes may disagree about demotions: if two
    /// yield to each other, the one with the lower ID serves.
    pub(in crate::mesh) fn another_is_ready(&self, now: Instant, endpoint: &Name, than: NodeId) -> bool {
        let Some((spec, Some(plan))) = self.state.endpoint(endpoint) else { return false };
        let may = |node: &NodeId| *node != than && !self.sanctions.demoted.contains(node);
        // By the reports alone, so that all nodes come to the same result.
        let could_start = |node: &NodeId| {
            let none = BTreeMap::new();
            let of_holder = self.peer_table.last_report(than).map_or(&none, |report| &report.files);
            let has_data =
                self.peer_table.last_report(*node).is_none_or(|report| self.has_good_data(report, of_holder));
            has_data && self.state.incidents.open(&IncidentKind::Rehearsal(*node)).is_none()
        };
        plan.seats.iter().map(|successor| successor.node).filter(may).filter(could_start).any(|node| {
            match node == self.me {
                true => self.readiness(endpoint) == Readiness::Ready,
                false => self.peer_table.fresh_report(now, node).is_some_and(|report| {
                    let yields = report.lease(endpoint).is_some_and(|lease| lease.yields);
                    serves(report, spec)
                        && self.state.database_lacking_on(endpoint, node).is_none()
                        && !(than < node && yields)
                }),
            }
        })
    }
}
