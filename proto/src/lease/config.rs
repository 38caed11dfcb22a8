//! The voter configuration of leases, and the allowed changes to it.
//!
//! **Invariant (P2).** Adjacent configurations differ by one voter, so their majorities overlap. The next one
//! is accepted only after a majority of the current voters applied the current one so long ago that every
//! lease of an earlier one has expired. So leases that are valid at the same instant come from the same or
//! from adjacent configurations, and share a voter.
//!
//! **Invariant (P1).** In two-voter mode one node may hold by its own agreement alone. The mode starts in a
//! configuration of two voters, where that node is part of every majority anyway. While the mode may be on,
//! no change is accepted that would allow a majority without that node. The restriction binds each node as
//! soon as it applies the change; the permission starts only after all nodes have confirmed it.
//!
//! **Invariant (P14).** While a tiebreaker is in use, either of the two voters may hold without the other.
//! The only allowed change is to leave the mode, and by P2 the change after that waits until both have left.
//!
//! Deliberately absent: signatures. The caller has verified the reports that confirmations come from, and
//! that the policy permits the change.

use crate::codec::versions::is_default;
use crate::id::NodeId;
use crate::lease::{OUTLIVED, Rules};
use crate::limits::VOTERS_MAX;
use crate::rules::Rule;
use alloc::collections::BTreeSet;
use serde::{Deserialize, Serialize};

/// A set of voters, as committed at one log index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Config {
    /// The log index of its entry.
    pub index: u64,
    pub voters: BTreeSet<NodeId>,
    /// Two-voter mode: only this node may hold by itself, once all voters have confirmed.
    pub pair: Option<NodeId>,
    /// The voters of the previous configuration.
    pub before: BTreeSet<NodeId>,
    /// The log index of the previous configuration; 0 for the first one.
    pub before_index: u64,
    /// The node for which this configuration ended two-voter mode: it has to confirm that it left.
    pub leaving: Option<NodeId>,
    /// The record that is the third vote of two voters, by its [`crate::dns::fingerprint`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub tiebreaker: Option<u64>,
}

/// One step from a configuration to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Change {
    Add(NodeId),
    Remove(NodeId),
    /// Two-voter mode with this node as the one that may hold alone.
    EnterPair(NodeId),
    /// Ends two-voter mode.
    LeavePair,
    /// Two-voter mode in which the record with this fingerprint decides who may hold alone.
    EnterTiebreak(u64),
}

/// A node's confirmation of a configuration, from its signed report; see
/// [`crate::lease::Lease::confirmation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Confirmation {
    pub node: NodeId,
    /// The configuration that it applied last.
    pub config_index: u64,
    /// The time since it applied that configuration, by its own clock.
    pub age_ms: u64,
    /// It is not in two-voter mode, and every lease that it held alone has expired.
    pub pair_left: bool,
}

/// Why a change is refused. A mesh of version 1 stores these texts, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    #[error("entry {index} cannot follow the configuration of entry {current}")]
    Index { index: u64, current: u64 },
    /// P2: too early.
    #[error(
        "{confirmed} of {needed} voters have applied the last change long enough ({OUTLIVED}): try again later"
    )]
    Unsettled { confirmed: usize, needed: usize },
    /// P1: two-voter mode is on.
    #[error("node {0} may hold the endpoint alone: leave two-voter mode first")]
    PairMode(NodeId),
    /// P1: two-voter mode may still be on at its node.
    #[error("node {0} has not confirmed that it left two-voter mode: wait for its report")]
    PairNotLeft(NodeId),
    #[error("node {0} votes already")]
    AlreadyVotes(NodeId),
    #[error("node {0} does not vote")]
    NoVoter(NodeId),
    #[error("node {0} is the only voter: add another one first")]
    LastVoter(NodeId),
    #[error("there are {VOTERS_MAX} voters already: remove one first")]
    TooManyVoters,
    #[error("two-voter mode needs exactly two voters, not {0}")]
    NotTwo(usize),
    #[error("two-voter mode is off already")]
    NotPaired,
    /// P14: a tiebreaker is in use.
    #[error("a tiebreaker is in use: leave two-voter mode first")]
    Tiebreaker,
}

impl Config {
    /// The first configuration of a mesh.
    #[must_use]
    pub fn founding(index: u64, voters: BTreeSet<NodeId>) -> Self {
        Self {
            index,
            voters,
            pair: None,
            before: BTreeSet::new(),
            before_index: 0,
            leaving: None,
            tiebreaker: None,
        }
    }

    /// How many voters are a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether `node` may hold an endpoint without the other of two voters.
    #[must_use]
    pub fn may_hold_alone(&self, node: NodeId) -> bool {
        self.pair == Some(node) || (self.tiebreaker.is_some() && self.voters.contains(&node))
    }

    /// How many voters have to report a takeover before it is recorded. With a tiebreaker, the other one may have missed it.
    #[must_use]
    pub fn takeover_quorum(&self) -> usize {
        if self.tiebreaker.is_some() { 1 } else { self.majority() }
    }

    /// Whether voters may give new promises under the plan at `plan_index`. A lease from two configurations
    /// ago may share no voter with this one, so its epoch may be unknown here. But its plan is older than the
    /// previous configuration, which its holder had not applied. So epochs rise across any number of changes,
    /// if each change is followed by a plan.
    #[must_use]
    pub const fn admits(&self, plan_index: u64) -> bool {
        plan_index > self.before_index
    }

    /// The configuration after `change`, the log entry `index`. `confirmations` has at most one entry per
    /// node.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is not allowed.
    pub fn next(
        &self,
        index: u64,
        change: Change,
        confirmations: &[Confirmation],
    ) -> Result<Self, ChangeError> {
        self.next_under(Rules::SOUND, index, change, confirmations)
    }

    /// [`Config::next`] under other rules, which only a test can make.
    ///
    /// # Errors
    /// [`ChangeError`]: nothing changes then.
    pub fn next_under(
        &self,
        rules: Rules,
        index: u64,
        change: Change,
        confirmations: &[Confirmation],
    ) -> Result<Self, ChangeError> {
        if index <= self.index {
            return Err(ChangeError::Index { index, current: self.index });
        }
        if rules.has(Rule::P2) {
            self.check_settled(confirmations)?;
        }
        if rules.has(Rule::P1) {
            self.check_pair(change, confirmations)?;
        }
        if rules.has(Rule::P14Mode) && self.tiebreaker.is_some() && change != Change::LeavePair {
            return Err(ChangeError::Tiebreaker);
        }
        let (mut voters, pair) = self.changed(change)?;
        if !rules.has(Rule::P19) && (self.voters.len(), voters.len()) == (3, 2) {
            voters.pop_last();
        }
        let tiebreaker = if let Change::EnterTiebreak(record) = change { Some(record) } else { None };
        let leaving = self.pair.filter(|_| pair != self.pair);
        Ok(Self {
            index,
            voters,
            pair,
            before: self.voters.clone(),
            before_index: self.index,
            leaving,
            tiebreaker,
        })
    }

    /// P1: whether all voters have confirmed the restriction, so that the chosen node may hold alone. The
    /// caller may supply a confirmation for a removed voter (fenced, or signed off).
    #[must_use]
    pub fn pair_confirmed(&self, confirmations: &[Confirmation]) -> bool {
        self.voters.union(&self.before).all(|&voter| {
            confirmations.iter().any(|said| said.node == voter && said.config_index >= self.index)
        })
    }

    /// P2: a majority applied this configuration so long ago that all leases of the previous one have
    /// expired.
    fn check_settled(&self, confirmations: &[Confirmation]) -> Result<(), ChangeError> {
        let settled = |voter: &&NodeId| {
            confirmations.iter().any(|said| {
                said.node == **voter && said.config_index >= self.index && said.age_ms > OUTLIVED.as_ms()
            })
        };
        let (confirmed, needed) = (self.voters.iter().filter(settled).count(), self.majority());
        if confirmed >= needed { Ok(()) } else { Err(ChangeError::Unsettled { confirmed, needed }) }
    }

    /// P1: allows no majority without the node that may hold alone, until that node confirms that it left the
    /// mode.
    fn check_pair(&self, change: Change, confirmations: &[Confirmation]) -> Result<(), ChangeError> {
        if let Some(alone) = self.pair {
            return match change {
                Change::LeavePair => Ok(()),
                Change::Remove(voter) if voter != alone => Ok(()),
                Change::Add(_) | Change::Remove(_) | Change::EnterPair(_) | Change::EnterTiebreak(_) => {
                    Err(ChangeError::PairMode(alone))
                }
            };
        }
        let Some(leaving) = self.leaving else { return Ok(()) };
        let left =
            |said: &Confirmation| said.node == leaving && said.config_index >= self.index && said.pair_left;
        if confirmations.iter().any(left) { Ok(()) } else { Err(ChangeError::PairNotLeft(leaving)) }
    }

    /// The voters and the two-voter mode after `change`. Any change of voters ends the mode.
    fn changed(&self, change: Change) -> Result<(BTreeSet<NodeId>, Option<NodeId>), ChangeError> {
        let mut voters = self.voters.clone();
        match change {
            Change::Add(node) if voters.len() >= VOTERS_MAX && !voters.contains(&node) => {
                Err(ChangeError::TooManyVoters)
            }
            Change::Add(node) if !voters.insert(node) => Err(ChangeError::AlreadyVotes(node)),
            Change::Remove(node) if !voters.remove(&node) => Err(ChangeError::NoVoter(node)),
            Change::Remove(node) if voters.is_empty() => Err(ChangeError::LastVoter(node)),
            Change::EnterPair(_) | Change::EnterTiebreak(_) if voters.len() != 2 => {
                Err(ChangeError::NotTwo(voters.len()))
            }
            Change::EnterPair(node) if !voters.contains(&node) => Err(ChangeError::NoVoter(node)),
            Change::LeavePair if self.pair.is_none() && self.tiebreaker.is_none() => {
                Err(ChangeError::NotPaired)
            }
            Change::EnterPair(node) => Ok((voters, Some(node))),
            Change::Add(_) | Change::Remove(_) | Change::LeavePair | Change::EnterTiebreak(_) => {
                Ok((voters, None))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn config(voters: &[u64]) -> Config {
        Config::founding(5, voters.iter().copied().map(NodeId).collect())
    }

    fn confirmed(config: &Config, nodes: &[u64]) -> Vec<Confirmation> {
        let said = |&node| Confirmation {
            node: NodeId(node),
            config_index: config.index,
            age_ms: OUTLIVED.as_ms() + 1,
            pair_left: config.pair != Some(NodeId(node)),
        };
        nodes.iter().map(said).collect()
    }

    #[test]
    fn a_change_waits_until_a_majority_has_outlived_the_last_one() {
        let config = config(&[1, 2, 3]);
        let add = Change::Add(NodeId(4));
        let unsettled = |confirmed| Err(ChangeError::Unsettled { confirmed, needed: 2 });
        assert_eq!(config.next(6, add, &[]), unsettled(0));
        assert_eq!(config.next(6, add, &confirmed(&config, &[1])), unsettled(1));
        assert_eq!(config.next(6, add, &confirmed(&config, &[1, 4])), unsettled(1), "4 does not vote yet");
        let mut early = confirmed(&config, &[1, 2]);
        early[1].age_ms = OUTLIVED.as_ms();
        assert_eq!(config.next(6, add, &early), unsettled(1));
        let mut old = confirmed(&config, &[1, 2]);
        old[1].config_index = 4;
        assert_eq!(config.next(6, add, &old), unsettled(1));
        assert_eq!(config.next(6, add, &confirmed(&config, &[1, 2])).unwrap().voters.len(), 4);
    }

    #[test]
    fn no_voter_set_grows_and_no_pair_holder_changes_in_two_voter_mode() {
        let config = config(&[1, 2]);
        let paired = config.next(6, Change::EnterPair(NodeId(1)), &confirmed(&config, &[1, 2])).unwrap();
        let all = confirmed(&paired, &[1, 2, 3]);
        let refused = Err(ChangeError::PairMode(NodeId(1)));
        assert_eq!(paired.next(7, Change::Add(NodeId(3)), &all), refused);
        assert_eq!(paired.next(7, Change::EnterPair(NodeId(2)), &all), refused);
        assert_eq!(paired.next(7, Change::Remove(NodeId(1)), &all), refused);
        let left = paired.next(7, Change::LeavePair, &all).unwrap();
        assert_eq!((left.pair, left.leaving), (None, Some(NodeId(1))));
    }

    #[test]
    fn after_two_voter_mode_its_holder_has_to_confirm_that_it_left() {
        let config = config(&[1, 2]);
        let paired = config.next(6, Change::EnterPair(NodeId(1)), &confirmed(&config, &[1, 2])).unwrap();
        let left = paired.next(7, Change::LeavePair, &confirmed(&paired, &[1, 2])).unwrap();
        let mut said = confirmed(&left, &[1, 2]);
        said[0].pair_left = false;
        assert_eq!(left.next(8, Change::Add(NodeId(3)), &said), Err(ChangeError::PairNotLeft(NodeId(1))));
        said[0].pair_left = true;
        let grown = left.next(8, Change::Add(NodeId(3)), &said).unwrap();
        assert_eq!((grown.voters.len(), grown.leaving), (3, None));
    }

    #[test]
    fn two_voter_mode_is_usable_only_after_everybody_of_both_sets_confirmed() {
        let config = config(&[1, 2]);
        let mut paired = config.next(6, Change::EnterPair(NodeId(1)), &confirmed(&config, &[1, 2])).unwrap();
        assert!(!paired.pair_confirmed(&confirmed(&paired, &[1])));
        assert!(!paired.pair_confirmed(&confirmed(&config, &[1, 2])), "an older configuration");
        assert!(paired.pair_confirmed(&confirmed(&paired, &[1, 2])));
        paired.before.insert(NodeId(3));
        assert!(!paired.pair_confirmed(&confirmed(&paired, &[1, 2])), "a removed voter");
    }

    #[test]
    fn a_plan_older_than_the_configuration_before_is_not_agreed_to_anew() {
        let config = config(&[1, 2, 3]);
        assert!(config.admits(1));
        let next = config.next(8, Change::Remove(NodeId(3)), &confirmed(&config, &[1, 2])).unwrap();
        assert!(next.admits(6), "from before this change, but after the one before");
        assert!(!next.admits(5));
    }

    #[test]
    fn invalid_changes_are_refused_with_their_reason() {
        let config = config(&[1, 2, 3]);
        let all = confirmed(&config, &[1, 2, 3]);
        let try_it = |change| config.next(6, change, &all).unwrap_err();
        assert_eq!(try_it(Change::Add(NodeId(1))), ChangeError::AlreadyVotes(NodeId(1)));
        assert_eq!(try_it(Change::Remove(NodeId(4))), ChangeError::NoVoter(NodeId(4)));
        assert_eq!(try_it(Change::EnterPair(NodeId(1))), ChangeError::NotTwo(3));
        assert_eq!(try_it(Change::LeavePair), ChangeError::NotPaired);
        assert_eq!(
            config.next(5, Change::Remove(NodeId(1)), &all),
            Err(ChangeError::Index { index: 5, current: 5 })
        );
        let single = Config::founding(5, [NodeId(1)].into());
        let said = confirmed(&single, &[1]);
        assert_eq!(single.next(6, Change::Remove(NodeId(1)), &said), Err(ChangeError::LastVoter(NodeId(1))));
        let pair = Config::founding(5, [NodeId(1), NodeId(2)].into());
        let said = confirmed(&pair, &[1, 2]);
        assert_eq!(pair.next(6, Change::EnterPair(NodeId(3)), &said), Err(ChangeError::NoVoter(NodeId(3))));
        let full = Config::founding(5, (1..=9).map(NodeId).collect());
        let said = confirmed(&full, &[1, 2, 3, 4, 5]);
        assert_eq!(full.next(6, Change::Add(NodeId(10)), &said), Err(ChangeError::TooManyVoters));
    }
}
