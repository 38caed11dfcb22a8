//! Collects this node's own evidence against its peers. An accusation by another node only triggers checks.
//!
//! | evidence | source |
//! |---|---|
//! | self-reported flood, from a roster address | the peer's reports, on its own connection ([`super::self_reports`]) |
//! | equivocation | two conflicting reports, direct or forwarded ([`super::equivocation`]) |
//! | missing reports | lease messages without reports ([`super::missing_reports`]) |
//! | holder not serving | lease renewals without a working site ([`super::idle_holder`]) |
//! | host key, content, certificate, ports | [`super::external_checks`] |
//! | changed access | the peer's reports of its system files |
//! | flood | SYNs that this node's sensors see from the peer's address |
//!
//! Deliberately absent: how evidence is weighed, which is in [`crate::isolation`].

use super::equivocation::Chains;
use super::idle_holder::IdleHolders;
use super::missing_reports::MissingReports;
use super::self_reports::{SelfReports, reports_flood};
use crate::codec;
use crate::id::NodeId;
use crate::isolation::EvidenceKind;
use crate::limits::{PATIENCE, REPORT_FRAME_BYTES_MAX};
use crate::mesh::{Effect, Mesh};
use crate::report::{Head, Report, VerifiedReport};
use crate::sign::Signed;
use crate::state::State;
use crate::time::Instant;
use alloc::vec::Vec;
use core::net::IpAddr;

/// Observations that may become evidence against peers.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) self_reports: SelfReports,
    pub(crate) chains: Chains,
    pub(crate) missing_reports: MissingReports,
    pub(crate) idle_holders: IdleHolders,
}

impl Findings {
    /// Records a verified report that its author sent from `at`. Returns whether it yields new evidence.
    pub(crate) fn hear(
        &mut self,
        now: Instant,
        report: &Report,
        at: Option<IpAddr>,
        signed: &Signed<Report>,
        state: &State,
    ) -> bool {
        self.missing_reports.reports(now, report.from);
        self.self_reports.note(now, report, at, signed, state)
    }

    /// The reports signed by `node` that would support its isolation.
    pub(crate) fn evidence(&self, node: NodeId) -> Vec<Signed<Report>> {
        let both = self.chains.proof(node).into_iter().flatten();
        self.self_reports.signed_report(node).into_iter().chain(both).cloned().collect()
    }

    pub(crate) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool + Copy) {
        self.self_reports.retain(belongs);
        self.chains.retain(belongs);
        self.missing_reports.retain(belongs);
        self.idle_holders.retain(belongs);
    }
}

impl Mesh {
    /// The evidence against each peer, usually none. If half of the voters report a flood at once, this node
    /// included, faulty sensors are the likelier cause and self-reports are ignored. That is known before the
    /// first self-report has lasted long enough to count.
    pub(crate) fn findings(&self, now: Instant) -> Vec<(NodeId, Vec<EvidenceKind>)> {
        let bad = self.findings.self_reports.count(now) + usize::from(reports_flood(self.health.traffic()));
        let many = bad >= 2 && 2 * bad >= self.state.electorate().voters.len();
        let evidence = |peer| {
            let mut evidence = match many {
                true => Vec::new(),
                false => self.findings.self_reports.evidence(now, &self.state, peer),
            };
            evidence.extend(self.findings.chains.evidence(peer));
            evidence
                .extend(self.findings.missing_reports.is_silent(now, peer).then_some(EvidenceKind::Silence));
            evidence
                .extend(self.findings.idle_holders.is_idle(now, peer).then_some(EvidenceKind::Withholding));
            evidence.extend(self.has_changed_access(peer).then_some(EvidenceKind::AccessChanged));
            evidence.extend(self.has_changed_alone(peer).then_some(EvidenceKind::FilesChanged));
            evidence.extend(self.flood_of(peer));
            evidence.extend(self.external_evidence(now, peer));
            evidence
        };
        self.peers().map(|peer| (peer, evidence(peer))).collect()
    }

    fn flood_of(&self, node: NodeId) -> Option<EvidenceKind> {
        let (from, per_second) = self.health.traffic().inbound.member?;
        let member = self.state.members.get(&node)?;
        member.has_address(from).then_some(EvidenceKind::Flooded { per_second })
    }

    /// Whether any finding needs another evaluation soon.
    pub(crate) fn finds_anything(&self, now: Instant) -> bool {
        self.findings.self_reports.count(now) > 0
            || self.health.traffic().inbound.member.is_some()
            || self.external_checks.finds_anything(now)
            || self.peers().any(|peer| {
                self.findings.missing_reports.is_silent(now, peer)
                    || self.findings.idle_holders.is_idle(now, peer)
                    || self.has_changed_access(peer)
                    || self.has_changed_alone(peer)
                    || self.findings.chains.proof(peer).is_some()
            })
    }

    /// Whether this node can trust its observations: it has not stalled, and hears at least half of the other
    /// voters.
    pub(crate) fn trusts_own_observations(&self, now: Instant) -> bool {
        let others =
            || self.state.config.voters.iter().filter(|voter| **voter != self.me && self.trusts(**voter));
        let heard = others().filter(|voter| self.hears(now, **voter)).count();
        !self.health.was_stalled(now) && 2 * heard >= others().count()
    }

    pub(crate) fn hears(&self, now: Instant, peer: NodeId) -> bool {
        self.peer_table.heard(peer).is_some_and(|at| now.since(at) < PATIENCE)
    }

    /// Compares the chain heads in a peer's report with this node's, and forwards any conflicting report.
    pub(crate) fn compare_heads(&mut self, now: Instant, report: &Report, out: &mut Vec<Effect>) {
        for (author, head) in report.reach.iter().filter_map(|(author, reach)| Some((*author, reach.head?))) {
            self.object(now, author, head, out);
        }
    }

    fn object(&mut self, now: Instant, author: NodeId, head: Head, out: &mut Vec<Effect>) {
        if author != self.me && self.trusts(author) {
            let other = self.findings.chains.conflicting_report(now, author, head);
            out.extend(other.map(|signed| forward(&signed)));
        }
    }

    /// Handles a forwarded report, which matters only if it conflicts with a stored one.
    pub(crate) fn take_forwarded_report(&mut self, now: Instant, from: NodeId, signed: Signed<Report>) {
        let key = signed.claimed_signer();
        let author = self.state.members.values().find(|member| member.key == key).map(|member| member.id);
        let Some(author) = author.filter(|author| *author != self.me && self.trusts(*author)) else { return };
        if self.findings.chains.knows(author, &signed) || !self.sanctions.within_rate_limit(now, from) {
            return;
        }
        let Ok(verified) = VerifiedReport::new(self.state.cluster, signed) else { return };
        let is_valid = verified.report.from == author && self.state.version.has(verified.signed.bytes());
        if is_valid && self.findings.chains.see(&verified) {
            self.sanctions.expedite(now);
        }
    }

    /// Forwards both reports of each proof, for peers that lack one.
    pub(crate) fn forward_proofs(&self, out: &mut Vec<Effect>) {
        let open = self.findings.chains.proven().filter(|(author, _)| self.trusts(*author));
        out.extend(open.flat_map(|(_, both)| both).map(forward));
    }
}

fn forward(signed: &Signed<Report>) -> Effect {
    let bytes = codec::encode(signed, REPORT_FRAME_BYTES_MAX);
    Effect::ForwardReport(bytes.expect("a report that was received fits its frame"))
}
