//! One trial in virtual time. Honest nodes run the real isolation quorum, liars follow their [`Lie`], and the
//! network delays, loses and reorders messages.
//!
//! **Invariant.** The seed determines the trial.

use super::oracle::{Fault, Oracle};
use super::scenario::{LASTS_MS, Lie, Scenario, Trouble};
use crate::rng::Rng;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::isolation::{
    Accusation, Certificate, Electorate, EvidenceKind, Facts, IsolationQuorum, Output, Place, Probe, Rules,
    Sanction, Subject,
};
use stead_proto::sign::{SecretKey, Signed};
use stead_proto::time::{Instant, Span};
use zeroize::Zeroizing;

const CLUSTER: ClusterId = ClusterId([9; 32]);
/// The interval of periodic checks and retransmissions.
const ROUND_MS: u64 = 2_000;
const TICK_MS: u64 = 500;
/// Conclusive evidence: the subject's own report, from its own address.
const CONCLUSIVE: [EvidenceKind; 2] = [SELF_REPORT, EvidenceKind::AtHome];
const SELF_REPORT: EvidenceKind = EvidenceKind::Confession { report: [1; 32] };
/// How long the roster needs to follow an isolation, in ms.
const REMOVAL_MS: u64 = 700;

enum Event {
    Tick(u64),
    Round(u64),
    Look(u64),
    Lie(u64),
    Answer { asker: u64, subject: u64 },
    Testimony(u64, Signed<Accusation>),
    Certificate(u64, Certificate),
    Removed(u64),
}

struct World {
    scenario: Scenario,
    rng: Rng,
    keys: BTreeMap<u64, SecretKey>,
    nodes: BTreeMap<u64, IsolationQuorum>,
    /// Nodes that any peer has isolated. `recorded` has those whose isolation is committed.
    removed: BTreeSet<u64>,
    published: Vec<(u64, Certificate)>,
    recorded: BTreeSet<NodeId>,
    now_ms: u64,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    number: u64,
    oracle: Oracle,
}

/// Runs one trial with `n` nodes.
///
/// # Errors
/// If an invariant is violated.
pub fn run(seed: u64, n: u64, rules: Rules) -> Result<Oracle, Fault> {
    let mut rng = Rng::new(seed);
    let scenario = Scenario::draw(&mut rng, n);
    let key = |node: u64| {
        let [low, ..] = node.to_le_bytes();
        SecretKey::from_seed(&Zeroizing::new([low; 32]))
    };
    let keys: BTreeMap<u64, SecretKey> = (1..=n).map(|node| (node, key(node))).collect();
    let voters = keys.iter().map(|(node, key)| (NodeId(*node), key.public())).collect();
    let electorate =
        Electorate { index: 1, voters, others: BTreeMap::new(), judges: true, ..Electorate::default() };
    let liars: BTreeSet<u64> = scenario.liars.iter().map(|(liar, _)| *liar).collect();
    let honest = (1..=n).filter(|node| !liars.contains(node));
    let nodes: BTreeMap<u64, IsolationQuorum> = honest
        .map(|node| (node, IsolationQuorum::new(NodeId(node), CLUSTER, electorate.clone(), rules)))
        .collect();
    let oracle = Oracle::new(&scenario);
    let mut world = World {
        scenario,
        rng,
        keys,
        nodes,
        removed: BTreeSet::new(),
        published: Vec::new(),
        recorded: BTreeSet::new(),
        now_ms: 0,
        queue: BinaryHeap::new(),
        events: BTreeMap::new(),
        number: 0,
        oracle,
    };
    world.begin();
    world.play()?;
    world.oracle.end()?;
    Ok(world.oracle)
}

impl World {
    fn begin(&mut self) {
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            let (tick, round) = (self.rng.below(TICK_MS), self.rng.below(ROUND_MS));
            self.at(tick, Event::Tick(node));
            self.at(round, Event::Round(node));
        }
        for (liar, _) in self.scenario.liars.clone() {
            let first = self.rng.below(10_000);
            self.at(first, Event::Lie(liar));
        }
    }

    fn at(&mut self, in_ms: u64, event: Event) {
        self.number += 1;
        self.queue.push(Reverse((self.now_ms + in_ms, self.number)));
        self.events.insert(self.number, event);
    }

    fn play(&mut self) -> Result<(), Fault> {
        while let Some(Reverse((ms, number))) = self.queue.pop() {
            if ms > LASTS_MS {
                break;
            }
            self.now_ms = ms;
            if let Some(event) = self.events.remove(&number) {
                self.happen(event)?;
            }
        }
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Result<(), Fault> {
        match event {
            Event::Tick(node) => {
                self.at(TICK_MS, Event::Tick(node));
                self.with(node, |tribunal, facts, out| tribunal.tick(facts, out))?;
            }
            Event::Round(node) => {
                self.at(ROUND_MS, Event::Round(node));
                self.look(node)?;
                self.repeat(node);
            }
            Event::Look(node) => {
                self.oracle.looked(node)?;
                self.look(node)?;
            }
            Event::Lie(liar) => self.lie(liar),
            Event::Answer { asker, subject } => {
                if let Some(tribunal) = self.nodes.get_mut(&asker) {
                    tribunal.challenge_answered(NodeId(subject));
                }
            }
            Event::Testimony(to, signed) => {
                // The code under test may reject the accusation.
                self.with(to, |tribunal, facts, out| {
                    let _ = tribunal.heard(facts, signed, out);
                })?;
            }
            Event::Certificate(to, certificate) => {
                self.with(to, |tribunal, facts, out| {
                    let _ = tribunal.certified(facts, certificate, out);
                })?;
            }
            Event::Removed(subject) => {
                self.recorded.insert(NodeId(subject));
                for tribunal in self.nodes.values_mut() {
                    tribunal.recorded(self.recorded.clone());
                }
                self.oracle.removed(subject);
            }
        }
        Ok(())
    }

    /// Gives an observer its current evidence about all peers.
    fn look(&mut self, observer: u64) -> Result<(), Fault> {
        let trouble = self.scenario.trouble(self.now_ms);
        let mut found = Vec::new();
        for subject in (1..=self.scenario.n).filter(|subject| *subject != observer) {
            let mut grounds = Vec::new();
            let shows =
                self.scenario.hostile.iter().any(|(node, from)| *node == subject && self.now_ms >= *from);
            for ground in CONCLUSIVE {
                // A report may be late.
                if shows && self.rng.chance(950_000) {
                    grounds.push(ground);
                }
            }
            grounds.extend(mistaken(trouble, observer, subject));
            grounds.sort_unstable();
            grounds.dedup();
            found.push((NodeId(subject), grounds));
        }
        self.with(observer, |tribunal, facts, out| tribunal.found(facts, found, out))
    }

    /// Retransmits accusations and certificates.
    fn repeat(&mut self, node: u64) {
        let Some(tribunal) = self.nodes.get(&node) else { return };
        let testimonies: Vec<_> = tribunal.accusations().cloned().collect();
        let certificates: Vec<_> = tribunal.certificates().cloned().collect();
        testimonies.into_iter().for_each(|signed| self.tell(node, &signed));
        certificates.into_iter().for_each(|certificate| self.publish(node, &certificate));
    }

    fn with(
        &mut self,
        node: u64,
        act: impl FnOnce(&mut IsolationQuorum, &Facts<'_>, &mut Vec<Output>),
    ) -> Result<(), Fault> {
        let unwell = matches!(self.scenario.trouble(self.now_ms), Some(Trouble::Unwell { observer, .. }) if observer == node);
        let (Some(tribunal), Some(key)) = (self.nodes.get_mut(&node), self.keys.get(&node)) else {
            return Ok(());
        };
        let voters =
            (1..=self.scenario.n).map(NodeId).filter(|voter| !self.recorded.contains(voter)).collect();
        let place = Place { incarnation: 1, sequence: self.now_ms / 200 };
        let facts = Facts {
            excused: &self.scenario.scanners(self.now_ms).map(NodeId).collect(),
            heard: &|_| Some(place),
            voters: &voters,
            now: Instant::ZERO.after(Span::from_ms(self.now_ms)),
            unix_ms: 1_700_000_000_000 + self.now_ms,
            well: !unwell,
            leader: Some(NodeId(self.scenario.leader)),
            key,
        };
        let mut out = Vec::new();
        act(tribunal, &facts, &mut out);
        out.into_iter().try_for_each(|output| self.carry(node, output))
    }

    fn carry(&mut self, node: u64, output: Output) -> Result<(), Fault> {
        match output {
            Output::Look => {
                let takes = self.rng.between(50, 600);
                self.at(takes, Event::Look(node));
            }
            Output::Challenge(subject) => {
                // Hostile nodes do not answer. An honest node does, even with late reports, unless it is
                // being impersonated.
                let forged = matches!(self.scenario.trouble(self.now_ms), Some(Trouble::Forged { subject: it }) if it == subject.0);
                if self.nodes.contains_key(&subject.0) && !forged {
                    let takes = self.rng.between(5, 1_500);
                    self.at(takes, Event::Answer { asker: node, subject: subject.0 });
                }
            }
            Output::Tell(signed) => self.tell(node, &signed),
            // Two certificates of one demotion can each be news after the other.
            Output::Publish(certificate) => {
                let published = (node, certificate);
                if !self.published.contains(&published) {
                    self.publish(node, &published.1);
                    self.published.push(published);
                }
            }
            Output::Enforce(verdict) => {
                let subject = verdict.subject.node.0;
                if verdict.sanction == Sanction::Isolate {
                    self.oracle.isolated(node, subject, self.now_ms)?;
                    if self.removed.insert(subject) {
                        self.at(REMOVAL_MS, Event::Removed(subject));
                    }
                }
            }
        }
        Ok(())
    }

    fn tell(&mut self, from: u64, signed: &Signed<Accusation>) {
        for to in (1..=self.scenario.n).filter(|to| *to != from) {
            if let Some(in_ms) = self.transit() {
                self.at(in_ms, Event::Testimony(to, signed.clone()));
            }
        }
    }

    fn publish(&mut self, from: u64, certificate: &Certificate) {
        for to in (1..=self.scenario.n).filter(|to| *to != from) {
            if let Some(in_ms) = self.transit() {
                self.at(in_ms, Event::Certificate(to, certificate.clone()));
            }
        }
    }

    fn transit(&mut self) -> Option<u64> {
        let lost = self.rng.chance(self.scenario.loss_ppm);
        (!lost).then(|| self.rng.between(1, 200))
    }

    fn lie(&mut self, liar: u64) {
        let how = self.scenario.liars.iter().find(|(node, _)| *node == liar).map(|(_, how)| *how);
        let honest: Vec<u64> = self.nodes.keys().copied().collect();
        let victim = honest.first().copied().unwrap_or_default();
        let (victims, next_ms) = match how.unwrap_or_default() {
            Lie::Mute => return,
            Lie::FalseAccusation | Lie::Equivocate => (vec![victim], 5_000),
            Lie::Spam => (honest.clone(), 500),
            Lie::Lurk => (self.in_trouble(), 500),
        };
        self.at(next_ms, Event::Lie(liar));
        for (place, to) in honest.iter().enumerate() {
            for victim in victims.iter().filter(|victim| *victim != to) {
                let target = if how == Some(Lie::Equivocate) {
                    honest.get(place + 1).unwrap_or(victim)
                } else {
                    victim
                };
                if let Some(signed) = self.accuse_falsely(liar, *target) {
                    self.at(1, Event::Testimony(*to, signed));
                }
            }
        }
    }

    fn in_trouble(&self) -> Vec<u64> {
        match self.scenario.trouble(self.now_ms) {
            Some(
                Trouble::Mistake { subject, .. }
                | Trouble::StolenKey { subject, .. }
                | Trouble::Unwell { subject, .. }
                | Trouble::Slow { subject, .. }
                | Trouble::Scan { subject }
                | Trouble::Forged { subject },
            ) => vec![subject],
            Some(Trouble::FaultyDetectors) => self.nodes.keys().copied().take(1).collect(),
            None => Vec::new(),
        }
    }

    fn accuse_falsely(&self, liar: u64, victim: u64) -> Option<Signed<Accusation>> {
        let accusation = Accusation {
            subject: Subject { node: NodeId(victim), key: self.keys.get(&victim)?.public() },
            sanction: Sanction::Isolate,
            electorate: 1,
            by: NodeId(liar),
            grounds: CONCLUSIVE.to_vec(),
            unix_ms: 1_700_000_000_000 + self.now_ms,
            heard: Some(Place { incarnation: 1, sequence: self.now_ms / 200 }),
        };
        self.keys.get(&liar)?.sign(CLUSTER, &accusation).ok()
    }
}

fn mistaken(trouble: Option<Trouble>, observer: u64, subject: u64) -> Vec<EvidenceKind> {
    let it = (observer, subject);
    match trouble {
        Some(Trouble::Mistake { observer, subject, probe }) if it == (observer, subject) => {
            vec![EvidenceKind::Probed(probe)]
        }
        Some(Trouble::StolenKey { observer, subject } | Trouble::Unwell { observer, subject })
            if it == (observer, subject) =>
        {
            vec![SELF_REPORT, EvidenceKind::Probed(Probe::HostKey)]
        }
        Some(Trouble::Slow { subject: slow, observer }) if subject == slow => {
            let mut grounds = vec![EvidenceKind::Silence];
            if it.0 == observer {
                grounds.push(SELF_REPORT);
            }
            grounds
        }
        Some(Trouble::Scan { subject: scanner }) if subject == scanner => {
            vec![SELF_REPORT, EvidenceKind::AtHome]
        }
        Some(Trouble::FaultyDetectors) => CONCLUSIVE.to_vec(),
        Some(Trouble::Forged { subject: framed }) if subject == framed => {
            let probes = [Probe::HostKey, Probe::Ports, Probe::Content, Probe::Certificate];
            probes.map(EvidenceKind::Probed).into_iter().chain([EvidenceKind::Silence]).collect()
        }
        _ => Vec::new(),
    }
}
