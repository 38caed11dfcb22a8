//! Acting on what was judged: cutting off, demoting, and what the log and the incidents should have of it.
//!
//! **Invariant.** Nothing here asks whether a verdict is right: it was verified before it came here.

use super::{Effect, JUDGE_EVERY, Mesh, Now, Phase, Task};
use crate::command::Command;
use crate::id::{Name, NodeId};
use crate::incident::Matter;
use crate::inventory::serves;
use crate::isolation::Certificate;
use crate::lease::Readiness;
use crate::marks::Mark;
use crate::remark::Remark;
use crate::roster::Member;
use crate::time::Instant;
use alloc::{boxed::Box, collections::BTreeSet, vec::Vec};

impl Mesh {
    /// Cuts off everybody whose isolation this node has come to know of, by a certificate or by the log.
    pub(in crate::mesh) fn cut_off_the_isolated(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let isolated = self.judging.tribunal.isolated();
        let new = isolated.difference(&self.judging.outcasts).filter_map(|node| self.state.members.get(node));
        let new: Vec<Member> = new.cloned().collect();
        let any = !new.is_empty();
        for member in new {
            let node = member.id;
            self.judging.outcasts.insert(node);
            let evidence = self.findings.evidence(node);
            if !evidence.is_empty() {
                self.judging.kept.insert(node, evidence);
            }
            if node == self.me {
                Mark::Quarantined.hit();
                self.stop(now, out);
                self.phase = Phase::CutOff;
                out.push(Effect::IsolateSelf);
                continue;
            }
            let distrust = Effect::Task(Task::Distrust(member.id));
            out.extend([Effect::Isolate(Box::new(member)), distrust]);
            if self.raft.leader == Some(node) {
                self.election.forsake_leader(now);
            }
        }
        if any {
            self.tell_forsaken(now, out);
            self.forget_strangers();
            self.keep_watch(now);
            self.reporter.hurry();
            self.duties.hurry(now);
            self.judging.due = self.judging.due.min(now.after(JUDGE_EVERY));
            self.reconsider_all(now, out);
        }
    }

    /// Isolations that are not in the log yet, and can be.
    pub(in crate::mesh) fn unrecorded(&self, unix_ms: u64) -> Vec<Command> {
        let unrecorded = self.unrecorded_isolations();
        unrecorded
            .map(|(_, certificate)| Command::Isolate { certificate: certificate.clone(), unix_ms })
            .collect()
    }

    /// Whose isolation could be in the log and is not, with the certificate.
    pub(in crate::mesh) fn unrecorded_isolations(&self) -> impl Iterator<Item = (NodeId, &Certificate)> {
        let isolated = self.judging.tribunal.isolated().into_iter();
        let certificates = isolated.filter_map(|node| Some((node, self.judging.tribunal.certificate(node)?)));
        certificates.filter(|(_, certificate)| self.state.check_certificate(certificate).is_ok())
    }

    /// What the incidents should say of demotions: why they are, and that they are over.
    pub(in crate::mesh) fn demotions_untold(&self, now: Now) -> Vec<Command> {
        let told = |node| self.state.incidents.open(&Matter::Demoted(node));
        let note = |node, remark, closes| {
            Command::note(self.state.version, Matter::Demoted(node), Some(remark), closes, now.unix_ms)
        };
        let mut notes = Vec::new();
        for (subject, _, testimonies) in self.judging.tribunal.cases() {
            let node = subject.node;
            if self.is_demoted(now.at, node) && told(node).is_none() && !self.state.is_isolated(node) {
                notes.push(note(node, Remark::Demoted { node: self.state.name_of(node) }, false));
                notes.extend(testimonies.map(|testimony| note(node, self.state.testified(testimony), false)));
                notes.extend(self.shown_wrong(node).map(|shown| note(node, shown, false)));
            }
        }
        let over = self
            .state
            .members
            .keys()
            .filter(|node| told(**node).is_some() && !self.is_demoted(now.at, **node));
        let again = |node: &NodeId| Remark::DemotionOver { node: self.state.name_of(*node) };
        notes.extend(over.map(|node| note(*node, again(node), true)));
        notes
    }

    /// Follows who may lead and serve, and what a demoted one has to give up.
    pub(in crate::mesh) fn demote(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let demoted = self.judging.tribunal.demoted(now);
        let before = core::mem::replace(&mut self.judging.demoted, demoted);
        let yielded = self.state.site.endpoints.keys().filter(|name| self.has_to_yield(now, name, self.me));
        let yielded: BTreeSet<Name> = yielded.cloned().collect();
        self.stalled_leaders.refuse(now, self.led_by(now), &self.judging.demoted);
        if before != self.judging.demoted {
            if self.raft.leader.is_some_and(|leader| self.judging.demoted.contains(&leader)) {
                Mark::DemotedLeader.hit();
                self.election.forsake_leader(now);
            }
            self.tell_forsaken(now, out);
        }
        if yielded != self.judging.yielded {
            self.judging.yielded = yielded;
            self.reporter.hurry();
            self.reconsider_all(now, out);
        }
    }

    /// Whether a node has to leave an endpoint to others: it is demoted, and another one could serve as well. What it is
    /// charged with may be forged, so the last server whose site works is better than none.
    pub(in crate::mesh) fn has_to_yield(&self, now: Instant, endpoint: &Name, node: NodeId) -> bool {
        self.judging.demoted.contains(&node) && self.another_is_ready(now, endpoint, node)
    }

    /// Whether somebody else in an endpoint's plan, who may serve, is ready to. Not everybody has heard of the same demotions: of
    /// two who leave it to each other the first one has to serve.
    pub(in crate::mesh) fn another_is_ready(&self, now: Instant, endpoint: &Name, than: NodeId) -> bool {
        let Some((spec, Some(plan))) = self.state.endpoint(endpoint) else { return false };
        let may = |node: &NodeId| *node != than && !self.judging.demoted.contains(node);
        plan.seats.iter().map(|seat| seat.node).filter(may).any(|node| match node == self.me {
            true => self.readiness(endpoint) == Readiness::Ready,
            false => self.reports_at(now, node).is_some_and(|report| {
                let yields = report.lease(endpoint).is_some_and(|lease| lease.yields);
                serves(report, spec) && !(than < node && yields)
            }),
        })
    }
}
