//! Elections: when this node may try to become the Raft leader (rule P6).
//!
//! openraft's own election timer is off, because each of its attempts raises the term, even in a partition.
//! Instead, a node that has lost its leader first asks the other voters whether they have lost it too and
//! whether its log is recent enough (the pre-vote of Ongaro's thesis, §9.6). It campaigns only if a majority
//! agrees. The pre-vote is not durable and decides no election: votes do, and [`ElectionCertificate`] proves
//! them.
//!
//! **Invariant.** The pre-vote stops no node that Raft would elect. During a change of the voters, nodes disagree on who votes, and the
//! only one that can win may be new or on its way out. So every node gets an answer (§4.1), and Raft's voters count beside the state's.
//! A node that has missed an admission cannot reach the new member at all, for a pre-vote or for a vote.
//!
//! | state | event | next |
//! |---|---|---|
//! | idle | leader heard | idle, timer restarted |
//! | idle | timer | pre-vote: a new round, requests to all voters |
//! | pre-vote | majority of grants | idle, **campaign**, timer restarted |
//! | pre-vote | leader heard | idle |
//! | pre-vote | timer | pre-vote: the next round |

mod certificate;
mod grant;

pub use certificate::{CertificateError, Elected, ElectionCertificate, Electorate};
pub use grant::Grant;

use crate::id::NodeId;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeSet, vec::Vec};
use serde::{Deserialize, Serialize};

/// A last log entry: (term, index), compared like Raft does.
pub type LogPosition = (u64, u64);

/// A pre-vote message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Requests a pre-vote.
    Ask {
        round: u64,
        /// The sender's last log entry.
        last: LogPosition,
    },
    /// The sender has lost the leader too, and its log is not newer than the requester's.
    Grant { round: u64 },
}

/// The node state that an election depends on.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub me: NodeId,
    /// The voters of the replicated state, and those of Raft, which follows it. A majority of either set is enough.
    pub voters: [&'a BTreeSet<NodeId>; 2],
    /// This node's last log entry.
    pub last: LogPosition,
    /// Whether this node is the leader and has recent contact with a quorum.
    pub leading: bool,
    /// Whether its store accepts writes.
    pub able: bool,
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Send(NodeId, Message),
    /// Become a candidate.
    Campaign,
}

/// The pre-vote of one node.
#[derive(Debug)]
pub struct Election {
    timeout: Span,
    jitter: u64,
    leader_heard: Option<Instant>,
    deadline: Instant,
    round: u64,
    grants: BTreeSet<NodeId>,
}

impl Election {
    /// Waits for a leader for `timeout` plus a random jitter of up to `timeout`, derived from `seed`.
    #[must_use]
    pub fn new(now: Instant, timeout: Span, seed: u64) -> Self {
        let mut election = Self {
            timeout,
            jitter: seed,
            leader_heard: None,
            deadline: now,
            round: 0,
            grants: BTreeSet::new(),
        };
        election.restart(now);
        election
    }

    /// When [`Election::tick`] is due.
    #[must_use]
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// A message from the leader came in.
    pub fn leader_heard(&mut self, now: Instant) {
        self.leader_heard = Some(now);
        self.grants.clear();
        self.restart(now);
    }

    /// Whether an accepted leader was heard within `lately`.
    #[must_use]
    pub fn has_heard_leader(&self, now: Instant, lately: Span) -> bool {
        self.leader_heard.is_some_and(|at| now.since(at) < lately)
    }

    /// Forgets a rejected leader and shortens the timer, so that an election starts soon.
    pub fn forget_rejected_leader(&mut self, now: Instant) {
        self.leader_heard = None;
        self.grants.clear();
        self.restart(now);
        let wait = self.deadline.since(now).as_ns().saturating_sub(self.timeout.as_ns());
        self.deadline = now.after(Span::from_ns(wait / 2));
    }

    /// Starts a pre-vote round if the timer has expired.
    pub fn tick(&mut self, now: Instant, facts: &Facts<'_>, out: &mut Vec<Output>) {
        if now < self.deadline {
            return;
        }
        self.restart(now);
        let voters = facts.voters[0] | facts.voters[1];
        if facts.leading || !facts.able || !voters.contains(&facts.me) {
            return;
        }
        self.round = self.round.wrapping_add(1);
        self.grants = BTreeSet::from([facts.me]);
        let ask = Message::Ask { round: self.round, last: facts.last };
        let others = voters.iter().filter(|voter| **voter != facts.me);
        out.extend(others.map(|voter| Output::Send(*voter, ask.clone())));
        self.count(now, facts, out);
    }

    /// Handles a pre-vote message.
    pub fn message(
        &mut self,
        now: Instant,
        facts: &Facts<'_>,
        from: NodeId,
        message: &Message,
        out: &mut Vec<Output>,
    ) {
        match *message {
            Message::Ask { round, last } => {
                if self.misses_leader(now, facts) && last >= facts.last {
                    out.push(Output::Send(from, Message::Grant { round }));
                }
            }
            Message::Grant { round } => {
                if round == self.round && !self.grants.is_empty() {
                    self.grants.insert(from);
                    self.count(now, facts, out);
                }
            }
        }
    }

    fn count(&mut self, now: Instant, facts: &Facts<'_>, out: &mut Vec<Output>) {
        let agrees = |voters: &BTreeSet<NodeId>| voters.intersection(&self.grants).count() > voters.len() / 2;
        if facts.voters.into_iter().any(agrees) && self.misses_leader(now, facts) {
            self.grants.clear();
            self.restart(now);
            out.push(Output::Campaign);
        }
    }

    /// Whether the leader was heard within the election timeout.
    #[must_use]
    pub fn hears_leader(&self, now: Instant) -> bool {
        self.leader_heard.is_some_and(|heard| now.since(heard) < self.timeout)
    }

    fn misses_leader(&self, now: Instant, facts: &Facts<'_>) -> bool {
        !facts.leading && !self.hears_leader(now)
    }

    fn restart(&mut self, now: Instant) {
        // SplitMix64 (Steele et al., OOPSLA 2014): good enough for jitter.
        self.jitter = self.jitter.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.jitter;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        let extra = (z ^ (z >> 31)) % self.timeout.as_ns().max(1);
        self.deadline = now.after(self.timeout).after(Span::from_ns(extra));
    }
}

#[cfg(test)]
mod certificate_tests;

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Span = Span::from_ms(1_000);

    fn voters() -> BTreeSet<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    fn facts(voters: &BTreeSet<NodeId>, me: u64) -> Facts<'_> {
        Facts { me: NodeId(me), voters: [voters; 2], last: (3, 10), leading: false, able: true }
    }

    fn later(election: &Election) -> Instant {
        election.deadline().after(Span::from_ms(1))
    }

    #[test]
    fn a_node_campaigns_only_after_a_majority_misses_the_leader() {
        let (voters, mut out) = (voters(), Vec::new());
        let mut election = Election::new(Instant::ZERO, TIMEOUT, 1);
        let now = later(&election);
        election.tick(now, &facts(&voters, 1), &mut out);
        assert_eq!(out.len(), 2);
        assert!(!out.contains(&Output::Campaign));
        out.clear();
        election.message(now, &facts(&voters, 1), NodeId(2), &Message::Grant { round: 1 }, &mut out);
        assert_eq!(out, [Output::Campaign]);
    }

    #[test]
    fn a_node_that_hears_the_leader_grants_nothing() {
        let (voters, mut out) = (voters(), Vec::new());
        let mut election = Election::new(Instant::ZERO, TIMEOUT, 1);
        election.leader_heard(Instant::ZERO);
        let ask = Message::Ask { round: 9, last: (99, 99) };
        let soon = Instant::ZERO.after(Span::from_ms(999));
        election.message(soon, &facts(&voters, 1), NodeId(2), &ask, &mut out);
        assert_eq!(out, []);
        let late = Instant::ZERO.after(TIMEOUT);
        election.message(late, &facts(&voters, 1), NodeId(2), &ask, &mut out);
        assert_eq!(out, [Output::Send(NodeId(2), Message::Grant { round: 9 })]);
    }

    #[test]
    fn an_older_log_gets_no_grant() {
        let (voters, mut out) = (voters(), Vec::new());
        let mut election = Election::new(Instant::ZERO, TIMEOUT, 1);
        let old = Message::Ask { round: 1, last: (3, 9) };
        election.message(Instant::ZERO, &facts(&voters, 1), NodeId(2), &old, &mut out);
        assert_eq!(out, []);
    }

    #[test]
    fn a_node_that_missed_a_promotion_answers_the_new_voter() {
        let (voters, mut out) = (voters(), Vec::new());
        let mut election = Election::new(Instant::ZERO, TIMEOUT, 1);
        let ask = Message::Ask { round: 1, last: (3, 15) };
        election.message(Instant::ZERO, &facts(&voters, 1), NodeId(4), &ask, &mut out);
        assert_eq!(out, [Output::Send(NodeId(4), Message::Grant { round: 1 })]);
    }

    /// Whether node 1 campaigns if each of `granting` answers its request.
    fn campaigns(of_state: &[u64], of_raft: &[u64], granting: &[u64]) -> bool {
        let [of_state, of_raft] = [of_state, of_raft].map(|ids| ids.iter().copied().map(NodeId).collect());
        let facts = Facts { voters: [&of_state, &of_raft], ..facts(&of_state, 1) };
        let (mut election, mut out) = (Election::new(Instant::ZERO, TIMEOUT, 1), Vec::new());
        let now = later(&election);
        election.tick(now, &facts, &mut out);
        for node in granting.iter().copied().map(NodeId) {
            election.message(now, &facts, node, &Message::Grant { round: 1 }, &mut out);
        }
        out.contains(&Output::Campaign)
    }

    #[test]
    fn a_node_that_raft_still_counts_campaigns() {
        assert!(campaigns(&[2, 3, 4], &[1, 2, 3, 4], &[2, 3]), "it may have the longest log");
        assert!(!campaigns(&[2, 3, 4], &[2, 3, 4], &[2, 3]));
    }

    #[test]
    fn a_campaign_does_not_wait_for_a_voter_that_raft_does_not_count_yet() {
        assert!(campaigns(&[1, 2, 3, 4], &[1, 2, 3], &[2]));
    }

    #[test]
    fn grants_of_nodes_without_a_vote_do_not_count() {
        assert!(!campaigns(&[1, 2, 3], &[1, 2, 3], &[4, 5]));
        assert!(!campaigns(&[1, 2, 3], &[], &[]), "a node without a log has no voters in Raft");
    }

    #[test]
    fn grants_of_an_earlier_round_do_not_count() {
        let (voters, mut out) = (voters(), Vec::new());
        let mut election = Election::new(Instant::ZERO, TIMEOUT, 1);
        for _ in 0..2 {
            let now = later(&election);
            election.tick(now, &facts(&voters, 1), &mut out);
        }
        out.clear();
        let now = later(&election);
        election.message(now, &facts(&voters, 1), NodeId(2), &Message::Grant { round: 1 }, &mut out);
        assert_eq!(out, []);
    }
}
