//! The isolation quorum: how a mesh demotes or isolates one of its nodes without a leader.
//!
//! ```text
//! local evidence ─▶ signed accusation ─▶ every peer, which runs its own checks ─▶ signed accusation …
//!                                        A accusations, in any order ─▶ certificate ─▶ every peer acts
//! ```
//!
//! A = ⌊n/2⌋ + 1 of the electorate that the operators signed; the accused counts in n but never in A. Nothing
//! here is ordered or goes through Raft, so a hostile leader cannot delay its own isolation.
//!
//! | situation | action |
//! |---|---|
//! | an accusation arrives, from a node without too many false ones | run the checks |
//! | no evidence and no certificate after ten seconds | count a false accusation for each accuser |
//! | enough evidence | sign an accusation |
//! | enough only if missing reports count | challenge the node; accuse after two seconds without an answer |
//! | enough, but this node is unhealthy, half the mesh looks faulty, or another case goes first | wait |
//! | only forgeable evidence | ask to demote, never to isolate ([`accusation::suffices`]) |
//! | only a flood that has neither lasted nor returned | ask to demote, which leads to a quarantine |
//! | A accusations collected | assemble a certificate, enforce and broadcast it |
//! | a certificate arrives | verify, enforce and broadcast it |
//!
//! **Invariant.** Pure and deterministic. A node signs only evidence that it observed itself. An isolation is
//! never undone here: a readmitted node has a new id and a new key.
//!
//! Deliberately absent: how evidence is collected, and how sanctions are enforced.

pub mod accusation;
mod case;
pub mod certificate;
mod demotions;
mod false_accusations;
mod quarantine;
mod turn;

// The paths of earlier releases.
#[doc(hidden)]
pub use accusation as testimony;

pub use crate::rules::{self, Rule, Rules};
pub use accusation::{Accusation, EvidenceKind, Place, Probe, Sanction, Subject};
pub use case::{CASE_TIMEOUT, CHALLENGE_TIMEOUT};
pub use certificate::{AccusationError, AccusationVerifier, Certificate, Electorate, Verdict};

use crate::id::{ClusterId, NodeId};
use crate::marks::Mark;
use crate::sign::{SecretKey, Signed};
use crate::time::{Instant, Span};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use case::Case;
use certificate::{SPREAD_MS_MAX, SPREAD_REPORTS_MAX};
use demotions::Demotions;
use false_accusations::FalseAccusations;

/// How often a node runs its own checks while accusations are open.
pub const LOOK_EVERY: Span = Span::from_ms(1_000);
/// An accusation that this node cannot confirm within this time counts as false.
const UNCONFIRMED_AFTER: Span = Span::from_ms(10_000);
/// How long a demotion lasts unless it is certified again.
pub const DEMOTED: Span = Span::from_ms(600_000);
/// The maximum age of an accusation that asks for a demotion.
const RECENT_MS_MAX: u64 = 2 * SPREAD_MS_MAX;
/// How often this node renews its accusation while the evidence lasts.
const RENEW_EVERY: Span = Span::from_ms(30_000);

/// The node state that the isolation quorum depends on.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub now: Instant,
    /// The wall clock, for signed accusations.
    pub unix_ms: u64,
    /// Whether this node is healthy: not stalled, not starved, and connected to most peers.
    pub well: bool,
    pub leader: Option<NodeId>,
    /// The current Raft voters. More than half of them must remain.
    pub voters: &'a BTreeSet<NodeId>,
    /// The position of the last report received from each node.
    pub heard: &'a dyn Fn(NodeId) -> Option<Place>,
    /// The nodes whose flood may be an operator's mistake: the kernel holds it, and it has neither lasted nor returned.
    pub excused: &'a BTreeSet<NodeId>,
    /// This node's signing key.
    pub key: &'a SecretKey,
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Run every probe on every node, and pass the results to [`IsolationQuorum::found`]. Probing only the accused
    /// could not distinguish a faulty node from a faulty network.
    Look,
    /// Ask this node, on its own session, why its reports are missing.
    Challenge(NodeId),
    /// Broadcast an accusation.
    Tell(Signed<Accusation>),
    /// Broadcast a certificate, and keep offering it.
    Publish(Certificate),
    /// Enforce a sanction.
    Enforce(Verdict),
}

/// One node's state in the isolation quorum.
#[derive(Clone, Debug)]
pub struct IsolationQuorum {
    me: NodeId,
    cluster: ClusterId,
    electorate: Electorate,
    rules: Rules,
    cases: BTreeMap<Subject, Case>,
    isolated: BTreeMap<Subject, Certificate>,
    /// Nodes whose isolation is in the log, by a certificate or an operator command.
    recorded: BTreeSet<NodeId>,
    demotions: Demotions,
    false_accusations: FalseAccusations,
    /// The last accusations of closed cases. If a slower peer repeats them, they do not reopen the case.
    spent: BTreeMap<(Subject, NodeId, Sanction), (u64, Instant)>,
    /// The nodes whose isolation this node asked for, and when it last did.
    accused: BTreeMap<Subject, Instant>,
    /// When [`Output::Look`] was last emitted.
    looked: Option<Instant>,
}

impl IsolationQuorum {
    /// Starts without cases. Pass stored certificates to [`Self::certified`] again.
    #[must_use]
    pub fn new(me: NodeId, cluster: ClusterId, electorate: Electorate, rules: Rules) -> Self {
        Self {
            me,
            cluster,
            electorate,
            rules,
            cases: BTreeMap::new(),
            isolated: BTreeMap::new(),
            recorded: BTreeSet::new(),
            demotions: Demotions::default(),
            false_accusations: FalseAccusations::default(),
            spent: BTreeMap::new(),
            accused: BTreeMap::new(),
            looked: None,
        }
    }

    #[must_use]
    pub fn isolated(&self) -> BTreeSet<NodeId> {
        self.isolated.keys().map(|subject| subject.node).chain(self.recorded.iter().copied()).collect()
    }

    /// Whether [`Self::isolated`] has any node.
    pub(crate) fn has_isolations(&self) -> bool {
        !self.isolated.is_empty() || !self.recorded.is_empty()
    }

    #[must_use]
    pub fn certificate(&self, node: NodeId) -> Option<&Certificate> {
        self.isolated.iter().find(|(subject, _)| subject.node == node).map(|(_, certificate)| certificate)
    }

    #[must_use]
    pub fn demoted(&self, now: Instant) -> BTreeSet<NodeId> {
        self.demotions.in_force(now, self.demotions_max())
    }

    /// The limit on demotions: a majority of the remaining voters must be able to lead.
    fn demotions_max(&self) -> usize {
        let left = self.electorate.voters.keys().filter(|node| !self.is_out(**node)).count();
        if self.rules.has(Rule::Budget) { left.saturating_sub(1) / 2 } else { usize::MAX }
    }

    /// Whether there is an unexpired demotion, in force or not.
    #[must_use]
    pub fn has_demotions(&self, now: Instant) -> bool {
        self.demotions.any(now)
    }

    /// All isolation certificates, to inform peers and to save across agent restarts.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.isolated.values()
    }

    /// The open cases: the accused, the start time, and the accusations.
    pub fn cases(&self) -> impl Iterator<Item = (Subject, Instant, impl Iterator<Item = &Accusation>)> {
        self.cases.iter().map(|(subject, case)| {
            (*subject, case.opened, case.accusations.values().map(|(accusation, _)| accusation))
        })
    }

    /// All accusations of open cases, for peers that missed one.
    pub fn accusations(&self) -> impl Iterator<Item = &Signed<Accusation>> {
        self.cases.values().flat_map(|case| case.accusations.values().map(|(_, signed)| signed))
    }

    /// Applies a new electorate. Drops all accusations of the previous one, and the sanctions of nodes that
    /// were removed from the roster.
    pub fn elect(&mut self, electorate: Electorate) {
        if electorate != self.electorate {
            self.electorate = electorate;
            self.cases.clear();
            self.spent.clear();
            let electorate = &self.electorate;
            let stays = |subject: &Subject| electorate.subject(subject.node) == Some(*subject);
            self.isolated.retain(|subject, _| stays(subject));
            self.demotions.retain(stays);
        }
    }

    /// Takes the results of checking all nodes. A node without faults has an empty list.
    pub fn found(
        &mut self,
        facts: &Facts<'_>,
        findings: impl IntoIterator<Item = (NodeId, Vec<EvidenceKind>)>,
        out: &mut Vec<Output>,
    ) {
        if self.rules.has(Rule::Abstain) && !facts.well {
            // An unhealthy node's observations may be wrong, so they are not kept for later.
            Mark::Abstained.hit();
            return;
        }
        let mut seen = Vec::new();
        for (node, evidence) in findings {
            let subject = self.electorate.subject(node).filter(|subject| self.may_accuse(subject));
            if let Some(subject) =
                subject.filter(|subject| !evidence.is_empty() || self.cases.contains_key(subject))
            {
                self.record_evidence(facts.now, subject, evidence, out);
                seen.push(subject);
            }
        }
        // Only the complete results show whether one node or most nodes look faulty.
        self.record_candidates(facts);
        for subject in seen {
            self.accuse(facts, subject, out);
        }
    }

    fn record_evidence(
        &mut self,
        now: Instant,
        subject: Subject,
        evidence: Vec<EvidenceKind>,
        out: &mut Vec<Output>,
    ) {
        let case = self.cases.entry(subject).or_insert_with(|| Case::opened(now, self.me));
        if !evidence.contains(&EvidenceKind::Silence) {
            case.challenged = None;
        } else if case.challenged.is_none() {
            case.challenged = Some(now);
            out.push(Output::Challenge(subject.node));
        }
        if !evidence.is_empty() {
            case.last_activity = now;
        }
        case.found = Some((now, evidence));
    }

    /// A node answered the challenge about its missing reports, on its own session.
    pub fn challenge_answered(&mut self, node: NodeId) {
        for (_, case) in self.cases.iter_mut().filter(|(subject, _)| subject.node == node) {
            if case.challenged.take().is_some() {
                Mark::Rebutted.hit();
            }
            if let Some((_, found)) = &mut case.found {
                found.retain(|kind| *kind != EvidenceKind::Silence);
            }
        }
    }

    /// Handles a received accusation.
    ///
    /// # Errors
    /// [`AccusationError`] if it is invalid: the sender is faulty or hostile, or has a different electorate.
    pub fn heard(
        &mut self,
        facts: &Facts<'_>,
        signed: Signed<Accusation>,
        out: &mut Vec<Output>,
    ) -> Result<(), AccusationError> {
        // Peers repeat accusations, so skip the signature check for known ones.
        let mut concluded = self.isolated.values().flat_map(Certificate::accusations);
        if self.accusations().any(|known| *known == signed) || concluded.any(|known| *known == signed) {
            return Ok(());
        }
        let isolated = self.isolated();
        let accusation = self.verifier(&isolated).hear(&signed)?;
        let subject = accusation.subject;
        if self.is_out(subject.node) {
            return Ok(());
        }
        let by = accusation.by;
        // This node's own accusations from before a restart still count for isolation, but renew no demotion.
        if accusation.sanction == Sanction::Demote && (by == self.me || !is_recent(facts, &accusation)) {
            return Ok(());
        }
        let spent = self.spent.get(&(subject, by, accusation.sanction));
        if spent.is_some_and(|(last, _)| accusation.unix_ms <= *last) {
            return Ok(());
        }
        let evidence = accusation.grounds.clone();
        let case = self.cases.entry(subject).or_insert_with(|| Case::opened(facts.now, by));
        let joins = case.accusations.keys().all(|(known, _)| *known != by);
        if !case.hear(facts, accusation, signed) {
            return Ok(());
        }
        let looks = joins || !case.counted_false;
        if !self.rules.has(Rule::Look) {
            case.found = Some((facts.now, evidence));
        }
        // A node does not check itself, but keeps the case to learn of its own sanction.
        if looks && subject.node != self.me && self.should_check(facts.now, subject) {
            self.request_checks(facts.now, out);
        }
        self.accuse(facts, subject, out);
        self.assemble_certificate(facts, subject, out);
        Ok(())
    }

    /// Handles a received certificate.
    ///
    /// # Errors
    /// [`AccusationError`] if it is invalid.
    pub fn certified(
        &mut self,
        facts: &Facts<'_>,
        certificate: Certificate,
        out: &mut Vec<Output>,
    ) -> Result<(), AccusationError> {
        if self.isolated.values().any(|known| *known == certificate) {
            return Ok(());
        }
        // An isolation in the log was verified there, even if one of its accusers was isolated since.
        let isolated = self.isolated();
        let verdict = certificate.verify(&self.verifier(&isolated))?;
        self.apply_verdict(facts, verdict, certificate, out);
        Ok(())
    }

    /// Sets the nodes whose isolation is in the log. This may happen before their certificate arrives.
    pub fn recorded(&mut self, nodes: BTreeSet<NodeId>) {
        self.recorded = nodes;
        let recorded = &self.recorded;
        self.cases.retain(|subject, _| !recorded.contains(&subject.node));
    }

    /// Handles timeouts: unanswered challenges, unconfirmed accusations and expired cases.
    pub fn tick(&mut self, facts: &Facts<'_>, out: &mut Vec<Output>) {
        let now = facts.now;
        self.close(now);
        let rules = self.rules;
        let subjects: Vec<_> = self.cases.keys().copied().collect();
        let mut open = false;
        for subject in subjects {
            let Some(case) = self.cases.get_mut(&subject) else { continue };
            let unconfirmed = case.found.as_ref().is_some_and(|(_, found)| found.is_empty());
            if rules.has(Rule::Strikes)
                && unconfirmed
                && !case.counted_false
                && now.since(case.opened) >= UNCONFIRMED_AFTER
            {
                Mark::AccusedInVain.hit();
                case.counted_false = true;
                let accusers: BTreeSet<_> = case.accusations.keys().map(|(by, _)| *by).collect();
                accusers.into_iter().for_each(|accuser| self.false_accusations.add(now, accuser));
            }
            let has_accused = case.accusations.keys().any(|(by, _)| *by == self.me);
            let waits =
                subject.node != self.me && case.accuser != self.me && !has_accused && !case.counted_false;
            open |= waits && self.should_check(now, subject);
            self.accuse(facts, subject, out);
        }
        if open {
            self.request_checks(now, out);
        }
    }

    /// Closes expired cases. Their accusations are remembered only while peers may still repeat them, because
    /// the accuser's clock may be set back.
    fn close(&mut self, now: Instant) {
        self.spent.retain(|_, (_, at)| now.since(*at) <= CASE_TIMEOUT);
        for (subject, case) in self.cases.iter().filter(|(_, case)| case.is_over(now)) {
            for ((by, sanction), (said, _)) in &case.accusations {
                self.spent.insert((*subject, *by, *sanction), (said.unix_ms, now));
            }
        }
        self.cases.retain(|_, case| !case.is_over(now));
    }

    fn request_checks(&mut self, now: Instant, out: &mut Vec<Output>) {
        if self.looked.is_none_or(|last| now.since(last) >= LOOK_EVERY) {
            self.looked = Some(now);
            out.push(Output::Look);
        }
    }

    fn verifier<'a>(&'a self, isolated: &'a BTreeSet<NodeId>) -> AccusationVerifier<'a> {
        AccusationVerifier {
            cluster: self.cluster,
            electorate: &self.electorate,
            isolated,
            rules: self.rules,
        }
    }

    fn may_accuse(&self, subject: &Subject) -> bool {
        subject.node != self.me && !self.is_out(subject.node)
    }

    fn is_out(&self, node: NodeId) -> bool {
        self.recorded.contains(&node) || self.isolated.keys().any(|subject| subject.node == node)
    }

    /// Whether to check a case: not if all its accusers made too many false accusations.
    fn should_check(&self, now: Instant, subject: Subject) -> bool {
        let is_out = |by: NodeId| self.rules.has(Rule::Strikes) && self.false_accusations.is_out(now, by);
        let case = self.cases.get(&subject);
        let worth = case.is_some_and(|case| case.accusations.keys().any(|(by, _)| !is_out(*by)));
        if !worth {
            Mark::NotFollowed.hit();
        }
        worth
    }

    /// Signs an accusation if this node has enough evidence and no rule forbids it.
    fn accuse(&mut self, facts: &Facts<'_>, subject: Subject, out: &mut Vec<Output>) {
        let Some(case) = self.cases.get(&subject) else { return };
        let votes = self.electorate.judges && self.electorate.voters.contains_key(&self.me);
        if !votes || subject.node == self.me || (self.rules.has(Rule::Abstain) && !facts.well) {
            return;
        }
        let evidence = self.credible(facts.now, case);
        let enough = |sanction| match self.rules.has(Rule::Conclusive) {
            true => accusation::suffices(sanction, &evidence),
            false => !evidence.is_empty(),
        };
        let sanction = if enough(Sanction::Isolate)
            && !self.is_excused(facts, subject, &evidence)
            && self.may_isolate(facts, subject)
        {
            Sanction::Isolate
        } else if enough(Sanction::Demote) {
            Sanction::Demote
        } else {
            return;
        };
        let said = case.accusations.get(&(self.me, sanction));
        if said.is_some_and(|(said, _)| !needs_renewal(facts, said)) {
            return;
        }
        let accusation = Accusation {
            subject,
            sanction,
            electorate: self.electorate.index,
            by: self.me,
            grounds: evidence,
            unix_ms: facts.unix_ms,
            heard: (facts.heard)(subject.node),
        };
        // This cannot fail on length: the kinds of evidence are limited.
        let Ok(signed) = facts.key.sign_for(self.cluster, self.electorate.version, &accusation) else {
            return;
        };
        if let Some(case) = self.cases.get_mut(&subject) {
            case.hear(facts, accusation, signed.clone());
        }
        if sanction == Sanction::Isolate {
            self.record_accusation(facts.now, subject);
        }
        out.push(Output::Tell(signed));
        self.assemble_certificate(facts, subject, out);
    }

    /// The credible part of this node's evidence in a case. If half the mesh looks faulty at once, the
    /// likelier cause is the network, an attacker on it, or this node. Forgeable evidence never cancels
    /// unforgeable evidence: otherwise an attacker could protect a hostile node by impersonating the honest
    /// ones.
    fn credible(&self, now: Instant, case: &Case) -> Vec<EvidenceKind> {
        let mut evidence = case.evidence(now, self.rules.has(Rule::Rebuttal));
        let unforgeable = |kind: &EvidenceKind| kind.is_unforgeable();
        if self.suspects_network_fault(now, unforgeable) {
            Mark::BlamedNetwork.hit();
            evidence.clear();
        } else if self.suspects_network_fault(now, |_| true) {
            evidence.retain(unforgeable);
        }
        evidence
    }

    /// Whether half the mesh looks faulty, by the evidence that `by` selects.
    fn suspects_network_fault(&self, now: Instant, by: impl Fn(&EvidenceKind) -> bool) -> bool {
        let looks_bad = |case: &&Case| {
            let mut evidence = case.evidence(now, false);
            evidence.retain(&by);
            accusation::suffices(Sanction::Demote, &evidence)
        };
        let bad = self.cases.values().filter(looks_bad).count();
        self.rules.has(Rule::Group) && bad >= 2 && 2 * bad >= self.electorate.voters.len()
    }

    /// Assembles a certificate if enough accusations are close together in time.
    fn assemble_certificate(&mut self, facts: &Facts<'_>, subject: Subject, out: &mut Vec<Output>) {
        for sanction in [Sanction::Isolate, Sanction::Demote] {
            let Some(case) = self.cases.get(&subject) else { return };
            let mut said: Vec<_> =
                case.accusations.values().filter(|(accusation, _)| accusation.sanction == sanction).collect();
            said.sort_by_key(|(accusation, _)| accusation.unix_ms);
            let needed =
                if self.rules.has(Rule::Threshold) { self.electorate.threshold(sanction) } else { 1 };
            let certificates: Vec<_> = said
                .windows(needed)
                .map(|together| Certificate::of(together.iter().map(|(_, signed)| signed.clone()).collect()))
                .collect();
            let isolated = self.isolated();
            let believed = certificates.into_iter().find_map(|certificate| {
                let verdict = certificate.verify(&self.verifier(&isolated)).ok()?;
                Some((verdict, certificate))
            });
            if let Some((verdict, certificate)) = believed {
                self.apply_verdict(facts, verdict, certificate, out);
            }
        }
    }

    fn apply_verdict(
        &mut self,
        facts: &Facts<'_>,
        verdict: Verdict,
        certificate: Certificate,
        out: &mut Vec<Output>,
    ) {
        let subject = verdict.subject;
        match verdict.sanction {
            Sanction::Isolate => {
                if self.isolated.contains_key(&subject) {
                    return;
                }
                self.cases.remove(&subject);
                for case in self.cases.values_mut() {
                    let before = case.accusations.len();
                    case.accusations.retain(|(by, _), _| !self.rules.has(Rule::Void) || *by != subject.node);
                    if case.accusations.len() < before {
                        Mark::WitnessIsolated.hit();
                    }
                }
                self.isolated.insert(subject, certificate.clone());
            }
            Sanction::Demote => {
                let until = facts.now.after(DEMOTED);
                let most = self.demotions_max();
                if !self.demotions.insert(facts.now, &verdict, until, most) {
                    return;
                }
            }
        }
        out.push(Output::Publish(certificate));
        out.push(Output::Enforce(verdict));
    }
}

/// Whether this node's own accusation is old, or from a time when its clock was ahead.
const fn needs_renewal(facts: &Facts<'_>, said: &Accusation) -> bool {
    facts.unix_ms.saturating_sub(said.unix_ms) >= RENEW_EVERY.as_ms()
        || said.unix_ms.saturating_sub(facts.unix_ms) > SPREAD_MS_MAX
}

/// Whether an accusation is recent, by this node's clock or, if a clock is wrong, by the reports of the
/// accused. Otherwise an attacker could replay an old honest accusation to renew a demotion at will.
/// Accusations for isolation never expire: a node that was offline learns of the isolation from them.
fn is_recent(facts: &Facts<'_>, accusation: &Accusation) -> bool {
    let by_clock = facts.unix_ms.abs_diff(accusation.unix_ms) <= RECENT_MS_MAX;
    let places = accusation.heard.zip((facts.heard)(accusation.subject.node));
    let by_reports = places.is_some_and(|(then, now)| {
        then.incarnation == now.incarnation && then.sequence.abs_diff(now.sequence) <= SPREAD_REPORTS_MAX
    });
    by_clock || by_reports
}

#[cfg(test)]
mod tests;
