//! Whole cases, on a mesh whose messages all arrive at once.

use super::*;
use alloc::{collections::VecDeque, vec};
use zeroize::Zeroizing;

const CLUSTER: ClusterId = ClusterId([7; 32]);
/// A self-report from a registered address: enough to isolate.
const GUILTY: [EvidenceKind; 2] = [SELF_REPORT, EvidenceKind::AtHome];
const SELF_REPORT: EvidenceKind = EvidenceKind::Confession { report: [1; 32] };
const KEY: EvidenceKind = EvidenceKind::Probed(Probe::HostKey);
const CONTENT: EvidenceKind = EvidenceKind::Probed(Probe::Content);

fn key(node: u64) -> SecretKey {
    let [low, ..] = node.to_le_bytes();
    SecretKey::from_seed(&Zeroizing::new([low; 32]))
}

/// The evidence that an observer finds against a node.
type Observe = dyn Fn(u64, u64) -> Vec<EvidenceKind>;

struct World {
    now: Instant,
    nodes: BTreeMap<u64, IsolationQuorum>,
    liars: BTreeSet<u64>,
    unhealthy: BTreeSet<u64>,
    /// How far wall clocks are off, in ms.
    clocks: BTreeMap<u64, i64>,
    leader: Option<NodeId>,
    answers: bool,
    looks: usize,
    enforced: BTreeMap<u64, Vec<(u64, Sanction)>>,
}

impl World {
    fn of(n: u64) -> Self {
        let voters = (1..=n).map(|node| (NodeId(node), key(node).public())).collect();
        let electorate =
            Electorate { index: 1, voters, others: BTreeMap::new(), judges: true, ..Electorate::default() };
        let node = |id| (id, IsolationQuorum::new(NodeId(id), CLUSTER, electorate.clone(), Rules::SOUND));
        Self {
            now: Instant::ZERO.after(Span::from_ms(1_000)),
            nodes: (1..=n).map(node).collect(),
            liars: BTreeSet::new(),
            unhealthy: BTreeSet::new(),
            clocks: BTreeMap::new(),
            leader: None,
            answers: true,
            looks: 0,
            enforced: BTreeMap::new(),
        }
    }

    fn with<T>(
        &mut self,
        node: u64,
        act: impl FnOnce(&mut IsolationQuorum, &Facts<'_>, &mut Vec<Output>) -> T,
    ) -> (T, Vec<Output>) {
        let key = key(node);
        let voters = self.nodes.keys().copied().map(NodeId).collect();
        let unix_ms = self.now.as_ns() / 1_000_000;
        let place = Place { incarnation: 1, sequence: unix_ms / 200 };
        let facts = Facts {
            excused: &BTreeSet::new(),
            heard: &|_| Some(place),
            voters: &voters,
            now: self.now,
            unix_ms: unix_ms.saturating_add_signed(self.clocks.get(&node).copied().unwrap_or_default()),
            well: !self.unhealthy.contains(&node),
            leader: self.leader,
            key: &key,
        };
        let mut out = Vec::new();
        let done = act(self.nodes.get_mut(&node).expect("a node of this world"), &facts, &mut out);
        (done, out)
    }

    /// Carries out the outputs and all that follow. Hostile nodes check nothing and forward nothing.
    fn carry(&mut self, node: u64, out: Vec<Output>, observe: &Observe) {
        let mut queue: VecDeque<_> = out.into_iter().map(|output| (node, output)).collect();
        while let Some((from, output)) = queue.pop_front() {
            let honest: Vec<u64> = self.nodes.keys().copied().filter(|n| !self.liars.contains(n)).collect();
            match output {
                Output::Look => {
                    self.looks += 1;
                    let others = self.nodes.keys().copied().filter(|node| *node != from);
                    let found: Vec<_> = others.map(|node| (NodeId(node), observe(from, node))).collect();
                    let ((), more) = self.with(from, |t, facts, out| t.found(facts, found, out));
                    queue.extend(more.into_iter().map(|o| (from, o)));
                }
                Output::Challenge(subject) if self.answers => {
                    self.with(from, |t, _, _| t.challenge_answered(subject));
                }
                Output::Challenge(_) => {}
                Output::Tell(signed) => {
                    for to in honest.into_iter().filter(|to| *to != from) {
                        let (heard, more) =
                            self.with(to, |t, facts, out| t.heard(facts, signed.clone(), out));
                        heard.expect("an honest accusation is valid");
                        queue.extend(more.into_iter().map(|o| (to, o)));
                    }
                }
                Output::Publish(certificate) => {
                    for to in honest.into_iter().filter(|to| *to != from) {
                        let (_, more) =
                            self.with(to, |t, facts, out| t.certified(facts, certificate.clone(), out));
                        queue.extend(more.into_iter().map(|o| (to, o)));
                    }
                }
                Output::Enforce(verdict) => {
                    self.enforced.entry(from).or_default().push((verdict.subject.node.0, verdict.sanction));
                }
            }
        }
    }

    fn found(&mut self, node: u64, subject: u64, evidence: &[EvidenceKind], observe: &Observe) {
        let ((), out) =
            self.with(node, |t, facts, out| t.found(facts, [(NodeId(subject), evidence.to_vec())], out));
        self.carry(node, out, observe);
    }

    /// A hostile node signs a false accusation.
    fn lie(&mut self, liar: u64, subject: u64, observe: &Observe) {
        self.liars.insert(liar);
        let accusation = Accusation {
            subject: Subject { node: NodeId(subject), key: key(subject).public() },
            sanction: Sanction::Isolate,
            electorate: 1,
            by: NodeId(liar),
            grounds: GUILTY.to_vec(),
            unix_ms: self.now.as_ns() / 1_000_000,
            heard: None,
        };
        let signed = key(liar).sign(CLUSTER, &accusation).unwrap();
        self.carry(liar, vec![Output::Tell(signed)], observe);
    }

    fn pass(&mut self, ms: u64, observe: &Observe) {
        for _ in 0..ms / 500 {
            self.now = self.now.after(Span::from_ms(500));
            for node in self.nodes.keys().copied().collect::<Vec<_>>() {
                let ((), out) = self.with(node, |t, facts, out| t.tick(facts, out));
                self.carry(node, out, observe);
            }
        }
    }

    fn isolated_by(&self, node: u64) -> Vec<u64> {
        self.nodes[&node].isolated().into_iter().map(|node| node.0).collect()
    }
}

fn all_see(bad: u64) -> impl Fn(u64, u64) -> Vec<EvidenceKind> {
    move |_, subject| if subject == bad { GUILTY.to_vec() } else { vec![] }
}

const fn nobody_sees(_: u64, _: u64) -> Vec<EvidenceKind> {
    Vec::new()
}

#[test]
fn evidence_on_all_nodes_isolates_even_the_leader_at_once() {
    for n in [3, 4, 5, 7, 9] {
        let mut world = World::of(n);
        world.liars.insert(1);
        world.leader = Some(NodeId(1));
        world.found(2, 1, &GUILTY, &all_see(1));
        for node in 2..=n {
            assert_eq!(world.isolated_by(node), [1], "n = {n}, node {node}");
            assert_eq!(world.enforced[&node], [(1, Sanction::Isolate)], "once");
        }
    }
}

#[test]
fn false_accusations_find_no_support_and_are_ignored_after_three() {
    let mut world = World::of(3);
    for _ in 0..3 {
        world.lie(1, 2, &nobody_sees);
        world.pass(CASE_TIMEOUT.as_ms() + 11_000, &nobody_sees);
    }
    let looks = world.looks;
    assert!(looks > 0);
    world.lie(1, 2, &nobody_sees);
    world.pass(30_000, &nobody_sees);
    assert_eq!(world.looks, looks, "its accusations trigger no more checks");
    assert_eq!(world.enforced, BTreeMap::new());
    // An honest node's accusation is still checked, and isolates the hostile node.
    world.found(2, 1, &GUILTY, &all_see(1));
    assert_eq!((world.isolated_by(2), world.isolated_by(3)), (vec![1], vec![1]));
}

#[test]
fn nodes_with_false_accusations_can_still_form_a_quorum() {
    let mut world = World::of(5);
    // A fault that ends before the peers check it, so every accusation counts as false.
    for _ in 0..3 {
        for evidence in [&[KEY][..], &[]] {
            (2..=5).for_each(|node| world.found(node, 1, evidence, &nobody_sees));
        }
        world.pass(CASE_TIMEOUT.as_ms() + 11_000, &nobody_sees);
    }
    world.liars.insert(1);
    (2..=4).for_each(|node| world.found(node, 1, &GUILTY, &nobody_sees));
    assert_eq!(world.isolated_by(2), [1]);
    assert_eq!(world.isolated_by(5), [1], "a node without evidence accepts the certificate");
}

#[test]
fn a_hostile_node_and_one_mistake_isolate_no_node() {
    let mut world = World::of(3);
    let mistaken = |observer, subject| if (observer, subject) == (3, 2) { vec![KEY] } else { vec![] };
    world.lie(1, 2, &mistaken);
    world.pass(5_000, &mistaken);
    assert!(world.enforced.values().flatten().all(|(_, sanction)| *sanction == Sanction::Demote));
}

#[test]
fn missing_reports_count_only_after_an_unanswered_challenge() {
    let silent = |_, subject| if subject == 1 { vec![SELF_REPORT, EvidenceKind::Silence] } else { vec![] };
    for answers in [true, false] {
        let mut world = World::of(3);
        world.liars.insert(1);
        world.answers = answers;
        world.found(2, 1, &[SELF_REPORT, EvidenceKind::Silence], &silent);
        assert_eq!(world.isolated_by(2), [], "not before it could answer");
        world.pass(1_500, &silent);
        assert_eq!(world.isolated_by(3), []);
        world.pass(1_500, &silent);
        assert_eq!(world.isolated_by(3) == [1], !answers);
    }
}

#[test]
fn a_node_abstains_if_it_is_unhealthy_or_half_the_mesh_looks_faulty() {
    let mut world = World::of(3);
    world.unhealthy.insert(2);
    world.found(2, 1, &GUILTY, &nobody_sees);
    assert_eq!(world.looks, 0, "it sent no accusation");

    let mut world = World::of(4);
    let all_bad = |_, _| GUILTY.to_vec();
    world.carry(1, vec![Output::Look], &all_bad);
    world.lie(4, 2, &all_bad);
    world.pass(5_000, &all_bad);
    assert_eq!(world.enforced, BTreeMap::new(), "if all nodes report floods, the detectors are wrong");
}

#[test]
fn nodes_are_isolated_one_at_a_time_except_the_leader() {
    let bad = |_, subject| if subject <= 2 { GUILTY.to_vec() } else { vec![] };
    for (leads, at_once) in [(None, 1), (Some(NodeId(2)), 2)] {
        let mut world = World::of(7);
        world.liars.extend([1, 2]);
        world.leader = leads;
        world.found(3, 1, &GUILTY, &bad);
        world.found(3, 2, &GUILTY, &bad);
        let first = world.isolated_by(5);
        assert_eq!(first.len(), at_once);
        for node in 3..=7 {
            world.with(node, |t, _, _| t.recorded(first.iter().copied().map(NodeId).collect()));
        }
        world.pass(1_000, &bad);
        let both: BTreeSet<u64> = world.isolated_by(5).into_iter().collect();
        assert_eq!(both, [1, 2].into(), "once the first isolation is in the log");
    }
}

#[test]
fn two_hostile_nodes_do_not_shield_each_other() {
    let mut world = World::of(5);
    world.liars.extend([1, 2]);
    // The quorum needs all three honest nodes, and at first one of them has evidence against a different
    // node.
    let split = |by, subject| if subject == (if by == 5 { 2 } else { 1 }) { GUILTY.to_vec() } else { vec![] };
    world.found(3, 1, &GUILTY, &split);
    assert_eq!(world.enforced.values().flatten().filter(|(_, s)| *s == Sanction::Isolate).count(), 0);
    let bad = |_, subject| if subject <= 2 { GUILTY.to_vec() } else { vec![] };
    let mut out = BTreeSet::new();
    for _ in 0..150 {
        world.pass(2_000, &bad);
        for node in 3..=5 {
            world.carry(node, vec![Output::Look], &bad);
        }
        let before = out.len();
        out.extend((3..=5).flat_map(|node| world.isolated_by(node)));
        assert!(out.len() <= before + 1, "one after the other");
        for node in 3..=5 {
            world.with(node, |t, _, _| t.recorded(out.iter().copied().map(NodeId).collect()));
        }
    }
    assert_eq!(out, [1, 2].into(), "within five minutes");
}

#[test]
fn isolation_works_with_clocks_hours_apart() {
    let mut world = World::of(3);
    world.now = Instant::ZERO.after(Span::from_ms(100_000_000));
    world.liars.insert(1);
    world.clocks = BTreeMap::from([(2, -7_200_000), (3, 3_600_000)]);
    world.found(2, 1, &GUILTY, &all_see(1));
    assert_eq!(world.isolated_by(3), [1]);
}

#[test]
fn an_accusation_from_a_clock_that_was_ahead_is_replaced_and_a_replay_does_not_bring_it_back() {
    let mut world = World::of(3);
    world.liars.insert(1);
    world.unhealthy.insert(3);
    world.clocks.insert(2, 365 * 86_400_000);
    world.found(2, 1, &GUILTY, &all_see(1));
    let postdated = world.nodes[&2].accusations().next().unwrap().clone();
    world.clocks.clear();
    world.pass(1_000, &all_see(1));
    world.carry(1, vec![Output::Tell(postdated)], &all_see(1));
    world.unhealthy.clear();
    world.found(3, 1, &GUILTY, &all_see(1));
    assert_eq!([world.isolated_by(2), world.isolated_by(3)], [[1], [1]]);
}

#[test]
fn a_node_without_evidence_enforces_and_forwards_a_certificate() {
    let mut world = World::of(5);
    world.liars.extend([1, 5]);
    world.found(2, 1, &GUILTY, &all_see(1));
    let certificate = world.nodes[&2].certificates().next().unwrap().clone();
    world.liars.remove(&5);
    let (done, out) = world.with(5, |t, facts, out| t.certified(facts, certificate.clone(), out));
    assert_eq!((done, out.len()), (Ok(()), 2), "it enforces and broadcasts");
    let (done, out) = world.with(5, |t, facts, out| t.certified(facts, certificate, out));
    assert_eq!((done, out), (Ok(()), vec![]), "a duplicate has no effect");
}

#[test]
fn isolations_always_leave_a_majority() {
    let mut world = World::of(5);
    let bad = |_, subject| if subject <= 3 { GUILTY.to_vec() } else { vec![] };
    for subject in 1..=3 {
        world.liars.insert(subject);
        world.found(4, subject, &GUILTY, &bad);
        let recorded: BTreeSet<NodeId> = world.isolated_by(4).into_iter().map(NodeId).collect();
        for node in 4..=5 {
            world.with(node, |t, _, _| t.recorded(recorded.clone()));
        }
    }
    assert!(world.isolated_by(4).len() <= 2);
}

#[test]
fn framing_all_honest_nodes_does_not_protect_a_hostile_one() {
    for n in [3, 4, 5, 7] {
        let mut world = World::of(n);
        world.liars.insert(1);
        let forged = |_, subject| if subject == 1 { GUILTY.to_vec() } else { vec![KEY, CONTENT] };
        for node in 2..=n {
            world.carry(node, vec![Output::Look], &forged);
        }
        world.pass(5_000, &forged);
        for node in 2..=n {
            assert_eq!(world.isolated_by(node), [1], "n = {n}, node {node}");
            assert_eq!(world.nodes[&node].demoted(world.now), BTreeSet::new(), "n = {n}, node {node}");
        }
    }
}
