//! The rollback check: nodes record each other's progress to detect a server restored from an image (rule
//! P3).
//!
//! A restored server has lost votes that it cast. At each start a node therefore asks its peers for the
//! highest progress that they have seen from it, and continues only if its store is at least as recent. Peers
//! persist these records.
//!
//! A restored server rejoins automatically ([`RollbackStatus::Outdated`]). Each vote and each acknowledged log
//! entry that it lost involved a majority, so it first waits for enough other voters to intersect every such
//! majority. It then votes only in terms later than theirs, and only for candidates whose log is as long as
//! the longest of theirs.

use crate::codec::versions::{MeshVersion, is_default};
use crate::id::NodeId;
use crate::limits::{CLONE_WAIT, PATIENCE, TRAIL_MAX};
use crate::report::{Progress, Report};
use crate::sign::Signed;
use crate::state::State;
use crate::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use serde::{Deserialize, Serialize};

/// The first mesh version in which a node believes only answers that it has signed itself.
pub const PROVEN_SINCE: MeshVersion = MeshVersion(13);

/// The highest progress ever seen from one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    pub incarnation: u64,
    /// The term of its durable vote.
    pub term: u64,
    /// Its last durable log entry, (term, index).
    pub durable: (u64, u64),
    /// The last log index at which its state was seen to equal the observer's.
    pub shared: u64,
    /// The node's signature of its highest progress. Only that node verifies it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proof: Option<Signed<Progress>>,
}

impl Memory {
    /// The progress in a report, for an observer whose recent states are `trail`.
    #[must_use]
    pub fn of(report: &Report, trail: &RecentStates) -> Self {
        let state = (report.log.applied, report.log.digest);
        Self {
            incarnation: report.incarnation,
            term: report.log.term,
            durable: report.log.durable,
            shared: if trail.0.iter().rev().any(|known| *known == state) { report.log.applied } else { 0 },
            proof: report.progress.clone().filter(Signed::is_bounded),
        }
    }

    /// What a peer's answer proves to the node `me`. A peer can withhold or repeat a statement, but not invent one.
    #[must_use]
    pub fn proven(self, state: &State, me: NodeId) -> Option<Self> {
        let key = state.members.get(&me)?.key;
        let signed = self.proof.filter(|signed| signed.claimed_signer() == key)?;
        let Progress { incarnation, term, durable } = signed.verify(state.cluster).ok()?;
        Some(Self { incarnation, term, durable, ..Self::default() })
    }

    /// The maximum of each field.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        // Reports can overtake each other.
        let is_later =
            (other.incarnation, other.term) > (self.incarnation, self.term) || other.durable >= self.durable;
        Self {
            proof: if is_later { other.proof.or(self.proof) } else { self.proof.or(other.proof) },
            incarnation: self.incarnation.max(other.incarnation),
            term: self.term.max(other.term),
            durable: self.durable.max(other.durable),
            shared: self.shared.max(other.shared),
        }
    }

    /// Whether a store at `self` has lost data that `seen` proves it once had.
    ///
    /// A leader may truncate the entries of earlier terms, and the node may lose power just afterwards. So logs are compared only
    /// within one term, and only once they end in an entry of it. Before that, nothing can have been committed in that term.
    #[must_use]
    pub fn is_behind(&self, seen: &Self) -> bool {
        self.incarnation < seen.incarnation
            || self.term < seen.term
            || (self.term == seen.term && seen.durable.0 >= seen.term && self.durable < seen.durable)
    }
}

/// A node's recent states, as (log index, digest), for comparison with reports of peers that lag.
#[derive(Debug, Default)]
pub struct RecentStates(VecDeque<(u64, [u8; 32])>);

impl RecentStates {
    #[must_use]
    pub fn from(state: &State) -> Self {
        Self([(state.applied, state.digest)].into())
    }

    /// Appends a state.
    pub fn follow(&mut self, state: &State) {
        self.0.push_back((state.applied, state.digest));
        if self.0.len() > TRAIL_MAX {
            self.0.pop_front();
        }
    }
}

/// The rollback check, which runs until enough peers have answered for the node to join.
///
/// A peer keeps only the first connection for each key, so a peer that answers has no connection to another
/// machine with this key. A possible copy waits until enough peers have answered for [`CLONE_WAIT`] to
/// deny the original a majority. By then the original has withdrawn ([`crate::limits::LONE_AFTER`]). The copy
/// then announces its start and waits until those peers have recorded it. From then on the original finds
/// itself outdated.
#[derive(Debug)]
pub struct RollbackCheck {
    own: Memory,
    seen: Memory,
    answered: BTreeMap<NodeId, Contact>,
    /// The incarnation of this start.
    start: u64,
    may_be_copy: bool,
    is_announced: bool,
}

/// An uninterrupted series of answers from one peer.
#[derive(Clone, Copy, Debug)]
struct Contact {
    since: Instant,
    last: Instant,
    /// Whether the peer has recorded this start.
    knows: bool,
}

/// The result of a rollback check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RollbackStatus {
    /// Not enough answers yet.
    Waiting,
    /// The store is as recent as everything that a majority has seen from this node.
    Complete,
    /// The original is gone: announce this start and keep asking.
    Announce,
    /// The store is older than what peers saw, so it is a restored image. Enough peers are connected to
    /// rejoin.
    Outdated {
        /// The highest progress that peers saw.
        seen: Memory,
    },
}

impl RollbackCheck {
    /// `own` describes the local store, with its incarnation *before* it was raised to `start`.
    #[must_use]
    pub const fn new(own: Memory, start: u64, may_be_copy: bool) -> Self {
        let seen = Memory { incarnation: 0, term: 0, durable: (0, 0), shared: 0, proof: None };
        Self { own, seen, answered: BTreeMap::new(), start, may_be_copy, is_announced: false }
    }

    /// Records that this start and the progress `told` were announced. Peers include them in their answers
    /// from now on.
    pub fn announced(&mut self, told: Memory) {
        (self.own, self.is_announced) = (self.own.clone().join(told), true);
    }

    /// Records that another machine has or had this node's key.
    pub const fn suspect(&mut self) {
        self.may_be_copy = true;
    }

    #[must_use]
    pub const fn may_be_copy(&self) -> bool {
        self.may_be_copy
    }

    /// Records one voter's answer. `memory` is `None` if the voter has never seen this node.
    pub fn answer(&mut self, now: Instant, from: NodeId, memory: Option<Memory>) {
        let contact = self.answered.entry(from).or_insert(Contact { since: now, last: now, knows: false });
        if now.since(contact.last) >= PATIENCE {
            contact.since = now;
        }
        contact.last = now;
        contact.knows =
            self.is_announced && memory.as_ref().is_some_and(|memory| memory.incarnation >= self.start);
        self.seen = self.seen.clone().join(memory.unwrap_or_default());
    }

    /// Whether the store is older than what the others saw.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.own.is_behind(&self.seen)
    }

    /// The voters to ask: those that have not answered, or all others if this may be a copy or an old image.
    pub fn missing<'a>(
        &'a self,
        me: NodeId,
        voters: &'a BTreeSet<NodeId>,
    ) -> impl Iterator<Item = NodeId> + 'a {
        voters
            .iter()
            .copied()
            .filter(move |voter| *voter != me && (self.keeps_asking() || !self.answered.contains_key(voter)))
    }

    /// Whether voters that have answered are asked again.
    #[must_use]
    pub fn keeps_asking(&self) -> bool {
        self.may_be_copy || self.is_outdated()
    }

    /// The result so far.
    #[must_use]
    pub fn judge(&self, now: Instant, me: NodeId, voters: &BTreeSet<NodeId>) -> RollbackStatus {
        let others = || voters.iter().filter(|voter| **voter != me);
        let steady = || others().filter_map(|voter| self.steady(now, *voter));
        let needed = one_of_each_majority(me, voters);
        if self.is_outdated() {
            let enough = steady().count() >= needed;
            return if enough {
                RollbackStatus::Outdated { seen: self.seen.clone() }
            } else {
                RollbackStatus::Waiting
            };
        }
        if !self.may_be_copy || others().next().is_none() {
            let answered = others().filter(|voter| self.answered.contains_key(voter)).count();
            // A node counts itself even if it knows of no vote. It may have got one in an entry that it can receive only after it has
            // joined, and the mesh may need that vote. These answers still include one of the peers that would have admitted a copy.
            let is_enough = 2 * (answered + 1) > others().count() + 1;
            return if is_enough { RollbackStatus::Complete } else { RollbackStatus::Waiting };
        }
        if steady().filter(|contact| contact.knows).count() >= needed {
            RollbackStatus::Complete
        } else if steady().count() >= needed {
            RollbackStatus::Announce
        } else {
            RollbackStatus::Waiting
        }
    }

    fn steady(&self, now: Instant, voter: NodeId) -> Option<&Contact> {
        self.answered.get(&voter).filter(|contact| {
            now.since(contact.last) < PATIENCE && contact.last.since(contact.since) >= CLONE_WAIT
        })
    }
}

/// How many other voters are needed to intersect every majority that included this node.
#[must_use]
pub fn one_of_each_majority(me: NodeId, voters: &BTreeSet<NodeId>) -> usize {
    let half = voters.len() / 2;
    if voters.contains(&me) { voters.len() - half } else { half + 1 }
}

/// The highest progress that this node has seen from each peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memories(BTreeMap<NodeId, Memory>);

impl Memories {
    /// Records a report. Returns whether the change must be persisted at once: a new incarnation or term (an
    /// image that lost a vote also lost its term), or a new shared state, which voids an older recovery.
    pub fn saw(&mut self, report: &Report, trail: &RecentStates) -> bool {
        let entry = self.0.entry(report.from).or_default();
        let urgent =
            |memory: &Memory| (memory.incarnation, memory.term, memory.shared, memory.proof.is_some());
        let before = urgent(entry);
        *entry = core::mem::take(entry).join(Memory::of(report, trail));
        before != urgent(entry)
    }

    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<Memory> {
        self.0.get(&node).cloned()
    }

    /// Forgets nodes that left the roster.
    pub fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| keep(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Span;

    const OWN: Memory = Memory { incarnation: 5, term: 7, durable: (7, 100), shared: 0, proof: None };

    fn voters() -> BTreeSet<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    const NOW: Instant = Instant::from_ns(1_000_000_000);

    #[test]
    fn one_peer_detects_a_restored_image_which_rejoins_once_enough_voters_answer() {
        for seen in
            [Memory { incarnation: 6, ..OWN }, Memory { term: 8, ..OWN }, Memory { durable: (7, 101), ..OWN }]
        {
            let mut check = RollbackCheck::new(OWN, 6, false);
            let judged =
                |check: &RollbackCheck, ms| check.judge(NOW.after(Span::from_ms(ms)), NodeId(1), &voters());
            for ms in (0..=10_000).step_by(200) {
                assert_eq!(judged(&check, ms), RollbackStatus::Waiting, "after {ms} ms");
                check.answer(NOW.after(Span::from_ms(ms)), NodeId(2), Some(seen.clone()));
                check.answer(NOW.after(Span::from_ms(ms)), NodeId(3), None);
            }
            assert!(check.is_outdated());
            assert_eq!(judged(&check, 10_000), RollbackStatus::Outdated { seen });
        }
    }

    #[test]
    fn a_log_that_a_later_term_cut_back_is_no_loss() {
        let mut check = RollbackCheck::new(Memory { term: 8, durable: (7, 90), ..OWN }, 6, false);
        check.answer(NOW, NodeId(2), Some(OWN));
        assert_eq!(check.judge(NOW, NodeId(1), &voters()), RollbackStatus::Complete);
    }

    #[test]
    fn nor_is_one_that_the_leader_of_the_present_term_cut_back() {
        let own = Memory { term: 8, durable: (7, 90), ..OWN };
        assert!(!own.is_behind(&Memory { durable: (7, 100), ..own.clone() }));
        assert!(own.is_behind(&Memory { durable: (8, 91), ..own.clone() }));
    }

    #[test]
    fn a_minority_of_answers_is_not_enough() {
        let five: BTreeSet<_> = [1, 2, 3, 4, 5].map(NodeId).into();
        let mut check = RollbackCheck::new(OWN, 6, false);
        check.answer(NOW, NodeId(2), None);
        assert_eq!(check.judge(NOW, NodeId(1), &five), RollbackStatus::Waiting);
        check.answer(NOW, NodeId(9), None);
        assert_eq!(check.judge(NOW, NodeId(1), &five), RollbackStatus::Waiting);
        check.answer(NOW, NodeId(3), Some(OWN));
        assert_eq!(check.judge(NOW, NodeId(1), &five), RollbackStatus::Complete);
    }

    #[test]
    fn a_node_without_a_vote_needs_as_many_answers_as_if_it_had_one() {
        let me = NodeId(20);
        for others in 1..=8 {
            let without: BTreeSet<_> = (1..=others).map(NodeId).collect();
            let needed = |voters: &BTreeSet<NodeId>| {
                let mut check = RollbackCheck::new(OWN, 6, false);
                let unanswered = without.iter().take_while(|voter| {
                    let waits = check.judge(NOW, me, voters) == RollbackStatus::Waiting;
                    check.answer(NOW, **voter, Some(OWN));
                    waits
                });
                unanswered.count()
            };
            assert_eq!(needed(&without), needed(&(&without | &[me].into())), "{others} voters");
            assert!(
                needed(&without) + one_of_each_majority(me, &without) > without.len(),
                "a copy could go unnoticed"
            );
        }
    }

    /// Milliseconds until a copy among `of` voters joins, if `answering` peers answer every 200 ms except
    /// during `gap`.
    fn waits(of: u64, answering: u64, gap: core::ops::Range<u64>) -> Option<u64> {
        let voters: BTreeSet<_> = (1..=of).map(NodeId).collect();
        let (mut check, mut seen) = (RollbackCheck::new(OWN, 6, true), OWN);
        (0..40_000).step_by(200).find(|ms| {
            let now = NOW.after(Span::from_ms(*ms));
            if !gap.contains(ms) {
                (2..2 + answering).for_each(|from| check.answer(now, NodeId(from), Some(seen.clone())));
            }
            let judged = check.judge(now, NodeId(1), &voters);
            if judged == RollbackStatus::Announce {
                seen.incarnation = 6;
                check.announced(seen.clone());
            }
            judged == RollbackStatus::Complete
        })
    }

    #[test]
    fn a_copy_waits_until_its_original_can_have_no_majority_and_was_silent_for_long() {
        for (of, enough) in [(2, 1), (3, 2), (4, 2), (5, 3)] {
            assert_eq!(waits(of, enough - 1, 0..0), None, "{of} voters");
            assert_eq!(waits(of, enough, 0..0), Some(10_200), "{of} voters");
            assert_eq!(waits(of, enough, 5_000..8_000), Some(18_200), "{of} voters");
        }
        assert_eq!(waits(1, 0, 0..0), Some(0), "a single voter has no peers to ask");
    }
}
