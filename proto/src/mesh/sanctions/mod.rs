//! Connects the mesh core to the [isolation protocol](crate::isolation): supplies evidence, exchanges
//! accusations and enforces isolations.
//!
//! ```text
//! evidence (super::evidence::findings) ─▶ signed accusations, sent to all peers ─▶ certificate ─▶ isolation
//! committed operator command ──────────────────────────────────────────────────────────────────▶ isolation
//! ```
//!
//! Nodes exchange only accusations, in datagrams, and resend them to each peer until it reports the
//! isolation. Each node assembles the certificate itself. The leader records it in the log for nodes that
//! join later.
//!
//! **Invariant.** From the event that isolates a node on, its datagrams, reports and votes are ignored. A
//! promise that it holds expires normally (rule P7). A self-report counts only if its connection was opened
//! from a roster address (rule P11).

mod quarantine;
mod verdicts;

use super::evidence::findings::Findings;
use super::{Effect, Mesh, Now, Task, send};
use crate::admin::CaseSeen;
use crate::id::{Name, NodeId};
use crate::isolation::{Accusation, Certificate, Facts, IsolationQuorum, Output, Rules, Sanction};
use crate::limits::ACCUSATIONS_PER_SECOND_MAX;
use crate::message::Message;
use crate::report::Report;
use crate::sign::{SecretKey, Signed};
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use serde::{Deserialize, Serialize};

/// The evaluation interval while there is evidence or an open case.
const JUDGE_EVERY: Span = Span::from_ms(250);
/// The interval for resending accusations.
const RESEND_EVERY: Span = Span::from_ms(500);
/// The minimum interval between challenges that this node answers.
const CHALLENGED_EVERY: Span = Span::from_ms(500);
/// How long an isolation waits for a change of voters. A hostile voter could hold that up for ever.
const CHANGE_OF_VOTERS_WITHIN: Span = Span::from_ms(3_000);

/// This node's accusations and the sanctions that it enforces.
#[derive(Debug)]
pub(super) struct Sanctions {
    quorum: IsolationQuorum,
    /// The nodes whose isolation is already enforced.
    isolated: BTreeSet<NodeId>,
    /// The members that are isolated neither here nor in the log, in the order of their IDs.
    trusted: Vec<NodeId>,
    /// This node's evidence against isolated nodes.
    kept: BTreeMap<NodeId, Vec<Signed<Report>>>,
    /// Per peer: the start of the rate limit window, and the accusations and forwarded reports received in
    /// it.
    received: BTreeMap<NodeId, (Instant, u32)>,
    demoted: BTreeSet<NodeId>,
    /// Endpoints that this node leaves to others because it is demoted.
    yielded: BTreeSet<Name>,
    due: Instant,
    resent: Instant,
    /// When this node last answered a challenge.
    challenged: Instant,
    /// The last configuration that Raft was seen to lack, and since when.
    awaited_config: Option<(u64, Instant)>,
}

/// An isolation as it is stored across restarts: the certificate and this node's evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredIsolation {
    pub certificate: Certificate,
    /// Reports signed by the isolated node: a self-report, two conflicting reports, both or neither.
    pub evidence: Vec<Signed<Report>>,
}

impl Sanctions {
    /// The members that this node has not isolated.
    pub(super) fn trusted(&self) -> &[NodeId] {
        &self.trusted
    }

    pub(super) fn new(
        me: NodeId,
        state: &State,
        stored_isolations: Vec<StoredIsolation>,
        key: &SecretKey,
    ) -> Self {
        let mut quorum = IsolationQuorum::new(me, state.cluster, state.electorate(), Rules::SOUND);
        quorum.recorded(state.isolations.keys().copied().collect());
        let voters = &state.config.voters;
        let (now, heard) = (Instant::ZERO, &|_| None);
        let facts = Facts {
            now,
            unix_ms: 0,
            well: false,
            leader: None,
            voters,
            heard,
            excused: &BTreeSet::new(),
            key,
        };
        let mut kept = BTreeMap::new();
        for StoredIsolation { certificate, evidence } in stored_isolations {
            // A certificate that is no longer valid is dropped. The others are enforced at the first event.
            let _ = quorum.certified(&facts, certificate, &mut Vec::new());
            let author = evidence.first().and_then(|signed| signed.verify(state.cluster).ok());
            kept.extend(author.map(|report| (report.from, evidence)));
        }
        Self {
            quorum,
            isolated: BTreeSet::new(),
            trusted: state.trusted().collect(),
            awaited_config: None,
            kept,
            received: BTreeMap::new(),
            demoted: state.quarantines.keys().copied().collect(),
            yielded: BTreeSet::new(),
            due: Instant::NEVER,
            resent: Instant::ZERO,
            challenged: Instant::ZERO,
        }
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.due
    }

    pub(super) const fn isolated(&self) -> &BTreeSet<NodeId> {
        &self.isolated
    }

    /// The nodes that may currently neither lead nor hold an endpoint, including those with a quarantine.
    pub(super) const fn demoted(&self) -> &BTreeSet<NodeId> {
        &self.demoted
    }

    pub(super) const fn yielded(&self) -> &BTreeSet<Name> {
        &self.yielded
    }

    /// Syncs with a new state.
    pub(super) fn follow(&mut self, state: &State) {
        self.quorum.elect(state.electorate());
        self.quorum.recorded(state.isolations.keys().copied().collect());
        self.isolated.retain(|node| state.members.contains_key(node));
        self.trusted = state.trusted().filter(|node| !self.isolated.contains(node)).collect();
        self.received.retain(|node, _| state.members.contains_key(node));
        self.kept.retain(|node, _| state.members.contains_key(node));
    }

    /// Schedules an immediate evaluation.
    pub(super) fn expedite(&mut self, now: Instant) {
        self.due = self.due.min(now);
    }

    /// Records that `node` has reported, which refutes an accusation of missing reports.
    pub(super) fn challenge_answered(&mut self, node: NodeId) {
        self.quorum.challenge_answered(node);
    }

    /// The isolations to store.
    fn stored_isolations(&self, findings: &Findings) -> Vec<StoredIsolation> {
        let stored_isolations = self.quorum.isolated().into_iter().filter_map(|node| {
            let certificate = self.quorum.certificate(node)?.clone();
            let evidence = self.kept.get(&node).cloned().unwrap_or_else(|| findings.evidence(node));
            Some(StoredIsolation { certificate, evidence })
        });
        stored_isolations.collect()
    }

    /// This node's evidence against isolated nodes.
    pub(super) fn evidence(&self) -> Vec<Signed<Report>> {
        self.kept.values().flatten().cloned().collect()
    }

    /// The open cases, for operators.
    pub(super) fn cases(&self, now: Instant) -> Vec<CaseSeen> {
        let demoted = self.quorum.demoted(now);
        let cases = self.quorum.cases().map(|(subject, opened, accusations)| CaseSeen {
            subject: subject.node,
            open_ms: now.since(opened).as_ms(),
            demoted: demoted.contains(&subject.node),
            testimonies: accusations.cloned().collect(),
        });
        cases.collect()
    }

    /// Rate-limits the signature checks that one peer causes with accusations and forwarded reports.
    pub(super) fn within_rate_limit(&mut self, now: Instant, from: NodeId) -> bool {
        let (since, count) = self.received.entry(from).or_insert((now, 0));
        if now.since(*since) >= Span::from_ms(1_000) {
            (*since, *count) = (now, 0);
        }
        *count += 1;
        *count <= ACCUSATIONS_PER_SECOND_MAX
    }
}

impl Mesh {
    /// Whether a node is in the roster and not isolated.
    pub(crate) fn trusts(&self, node: NodeId) -> bool {
        self.sanctions.trusted.contains(&node)
    }

    /// The others that this node trusts.
    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.sanctions.trusted.iter().copied().filter(|node| *node != self.me)
    }

    pub(super) fn is_demoted(&self, now: Instant, node: NodeId) -> bool {
        self.sanctions.quorum.demoted(now).contains(&node)
    }

    /// Handles a signed accusation.
    pub(super) fn take_accusation(
        &mut self,
        now: Now,
        from: NodeId,
        signed: Signed<Accusation>,
        out: &mut Vec<Effect>,
    ) {
        if !self.joining.is_running() || !self.sanctions.within_rate_limit(now.at, from) {
            return;
        }
        // An invalid accusation changes nothing, and the rate limit bounds its cost.
        self.with_quorum(now, out, |quorum, facts, outputs| {
            let _ = quorum.heard(facts, signed, outputs);
        });
        self.sanctions.due = self.sanctions.due.min(now.at.after(JUDGE_EVERY));
    }

    /// Reports soon, because a peer has not received this node's reports.
    pub(super) fn take_challenge(&mut self, now: Instant) {
        if now.since(self.sanctions.challenged) >= CHALLENGED_EVERY {
            self.sanctions.challenged = now;
            self.reporter.expedite();
        }
    }

    /// Evaluates the evidence against all peers, enforces sanctions and resends accusations.
    pub(super) fn judge_if_due(&mut self, now: Now, out: &mut Vec<Effect>) {
        if now.at < self.sanctions.due {
            return;
        }
        let found = self.findings(now.at);
        self.with_quorum(now, out, |quorum, facts, outputs| {
            quorum.found(facts, found, outputs);
            quorum.tick(facts, outputs);
        });
        self.resend_accusations(now.at, out);
        self.demote(now.at, out);
        self.enforce_isolations(now.at, out);
        let sanctions = &self.sanctions;
        let busy = sanctions.quorum.has_demotions(now.at)
            || !sanctions.demoted.is_empty()
            || self.finds_anything(now.at)
            || sanctions.quorum.cases().next().is_some()
            || self.peers().any(|peer| self.hears(now.at, peer) && !self.has_acted(peer));
        self.sanctions.due = if busy { now.at.after(JUDGE_EVERY) } else { Instant::NEVER };
    }

    /// Schedules a resend if `peer` does not report all isolations that this node enforces.
    pub(super) fn resend_if_peer_lags(&mut self, now: Instant, peer: NodeId) {
        if !self.has_acted(peer) {
            self.sanctions.due = self.sanctions.due.min(now.after(JUDGE_EVERY));
        }
    }

    fn with_quorum(
        &mut self,
        now: Now,
        out: &mut Vec<Effect>,
        act: impl FnOnce(&mut IsolationQuorum, &Facts<'_>, &mut Vec<Output>),
    ) {
        let mut wanted = self.consult(now, act);
        while let Some(output) = wanted.pop_front() {
            match output {
                // Requested at most once a second.
                Output::Look => {
                    self.external_checks.expedite(now.at);
                    let found = self.findings(now.at);
                    wanted.extend(self.consult(now, |quorum, facts, outputs| {
                        quorum.found(facts, found, outputs);
                    }));
                }
                Output::Tell(signed) => self.broadcast(&signed, out),
                Output::Publish(_) => {
                    out.push(Effect::Task(Task::StoreIsolations(
                        self.sanctions.stored_isolations(&self.findings),
                    )));
                }
                Output::Enforce(verdict) if verdict.sanction == Sanction::Demote => {
                    self.sanctions.due = self.sanctions.due.min(now.at.after(JUDGE_EVERY));
                    self.demote(now.at, out);
                }
                // `settle` enforces isolations.
                Output::Enforce(_) => {}
                Output::Challenge(node) => send(out, node, &Message::Challenge),
            }
        }
    }

    fn consult(
        &mut self,
        now: Now,
        act: impl FnOnce(&mut IsolationQuorum, &Facts<'_>, &mut Vec<Output>),
    ) -> VecDeque<Output> {
        let (well, is_waiting) = (self.trusts_own_observations(now.at), self.awaits_change_of_voters(now.at));
        let nobody = BTreeSet::new();
        let rows = self.peer_table.rows();
        let heard = |node| rows.get(&node).map(|row| row.report.place());
        let facts = Facts {
            heard: &heard,
            excused: &self.excused(now.at),
            now: now.at,
            unix_ms: now.unix_ms,
            well,
            leader: self.raft.leader,
            voters: if is_waiting { &nobody } else { &self.state.config.voters },
            key: self.reporter.key(),
        };
        let mut outputs = Vec::new();
        act(&mut self.sanctions.quorum, &facts, &mut outputs);
        outputs.into()
    }

    /// A change of voters needs a majority of the old ones, which an isolation could take away.
    fn awaits_change_of_voters(&mut self, now: Instant) -> bool {
        if !self.raft.is_changing_voters(&self.state) {
            return false;
        }
        let config = &self.state.config;
        let known = self.sanctions.awaited_config.filter(|(index, _)| *index == config.index);
        let (_, since) = *self.sanctions.awaited_config.insert(known.unwrap_or((config.index, now)));
        now.since(since) < CHANGE_OF_VOTERS_WITHIN
    }

    /// Sends an accusation to all peers. That includes the accused, so that it can assemble the certificate
    /// itself.
    fn broadcast(&self, signed: &Signed<Accusation>, out: &mut Vec<Effect>) {
        for peer in self.peers() {
            send(out, peer, &Message::Testimony(signed.clone()));
        }
    }

    /// Resends the accusations of open cases, the proofs, and the certificates that peers lack.
    fn resend_accusations(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now.since(self.sanctions.resent) < RESEND_EVERY {
            return;
        }
        self.sanctions.resent = now;
        for signed in self.sanctions.quorum.accusations() {
            self.broadcast(signed, out);
        }
        self.forward_proofs(out);
        self.resend_certificates(out);
    }

    /// Sends each peer the accusations behind the isolations that it does not report yet.
    fn resend_certificates(&self, out: &mut Vec<Effect>) {
        for peer in self.peers().filter(|peer| !self.has_acted(*peer)) {
            let missing = self.sanctions.isolated.iter().filter(|node| !self.reports_isolated(peer, **node));
            let certificates = missing.filter_map(|node| self.sanctions.quorum.certificate(*node));
            for signed in certificates.flat_map(Certificate::accusations) {
                send(out, peer, &Message::Testimony(signed.clone()));
            }
        }
    }

    /// If this node is isolated, a peer that still contacts it may have lost the certificate. Resends the
    /// accusations.
    pub(super) fn resend_own_certificate(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.joining.is_isolated() || now.since(self.sanctions.resent) < RESEND_EVERY {
            return;
        }
        self.sanctions.resent = now;
        self.resend_certificates(out);
    }

    /// Whether a peer reports all isolations that this node enforces.
    fn has_acted(&self, peer: NodeId) -> bool {
        self.sanctions.isolated.iter().all(|node| self.reports_isolated(peer, *node))
    }

    fn reports_isolated(&self, peer: NodeId, node: NodeId) -> bool {
        self.peer_table.rows().get(&peer).is_some_and(|row| row.report.isolated.contains(&node))
    }
}
