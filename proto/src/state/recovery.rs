//! Recovery: how a mesh goes on whose majority is lost for good.
//!
//! Raft cannot help here: nothing is committed without a majority, a change of the voters neither. So an admin signs
//! what no majority can say any more, and the log goes on from what one survivor has.
//!
//! ```text
//! survivors ─ Remains ─▶ heir_of: whose log has everything that anybody knows to be committed, and most beside
//! admin ─ Act::Recover ─▶ heir: keeps the order, stops; before its next start the order is put behind the last entry of its
//!                         log, with the lists of members that follow from it; all of that counts as committed
//!                    ├──▶ other survivors: keep it, start again, and follow the heir: its log replaces theirs
//!                    └──▶ those who were given up: keep it, and never take part again
//! ```
//!
//! The order names the entry and the digest of the state that it stands behind. A digest covers the whole log before it, so
//! the order fits one log in one place, once. It is an ordinary entry there: whoever is admitted later reads it, and
//! `apply` judges it like any other. The old voters are void from there on:
//!
//! | who comes back | and reaches a node of the recovered mesh | and reaches none |
//! |---|---|---|
//! | one of them | is refused, is told the order, ends for good | has no majority |
//! | a majority of them | at its start each waits a moment for whoever is silent, and so hears the order first | **goes on as the old mesh** |
//!
//! The last case cannot be prevented by anybody: these nodes have every right to go on, and nobody who knows better is
//! there. So the operator is told before he signs, and has to see to it that they are off. Nodes that ran all the time,
//! behind a cut in the network, are the same case; they end as soon as the cut does.
//!
//! An order that was signed and never carried out is a weapon in whose hands it lies: it makes nodes end. So it is void
//!
//! | for | as soon as |
//! |---|---|
//! | the heir | its log has gone on, or its agent did not start again within [`RECOVERY_BEGINS_MS_MAX`] of being told |
//! | everybody else | he has seen the heir's state go on together with his own, which the recovered one never does |
//! | all | another order of the same admin is carried out |
//!
//! No clock decides the second. A heir that turned hostile can keep the order usable only by reporting that it lags, by more
//! entries than the others remember their states of ([`TRAIL_MAX`](crate::limits::TRAIL_MAX)), for all to see.
//! The first is there for a heir that nobody starts again: the others may be back by then. If its clock is wrong, the admin
//! signs once more.
//!
//! **Invariant.** Every entry of the heir's log stays, whether it was known to be committed or not. The heir agrees to no
//! lease before the longest one has run out, and no epoch of an older plan is ever agreed to again: whoever served before
//! has stopped by then. Only a signature of an admin makes any node do any of this, and an order that was overtaken by a
//! later one of the same admin does nothing.
//!
//! Deliberately absent: a recovery while most voters answer (`stead remove` does that), and a way back after the heir has
//! gone on.

use crate::id::NodeId;
use crate::limits::RECOVERY_BEGINS_MS_MAX;
use crate::memory::Memory;
pub use crate::order::Recovery;
use crate::roster::Member;
use crate::sign::Signed;
use crate::state::State;
use crate::{order::Order, roster::Role};
use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};
use core::cmp::Reverse;
use serde::{Deserialize, Serialize};

/// What a recovery means for one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// It goes on with its own log.
    Heir,
    /// It goes on with the heir's log.
    Follower,
    /// It is given up.
    Lost,
}

/// A recovery that was carried out: what the recovered mesh tells those who come back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    /// Its log entry.
    pub index: u64,
    /// The order, for whoever is to believe it.
    pub order: Signed<Order>,
    /// Who was given up, and where they were found.
    pub lost: Vec<Member>,
    /// Who shall follow the heir.
    pub followers: BTreeSet<NodeId>,
}

/// What one survivor has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remains {
    /// Which one.
    pub node: NodeId,
    /// The term of its vote.
    pub term: u64,
    /// The last entry that it holds, (term, index).
    pub last: (u64, u64),
    /// The digests of its state: after what it knows to be committed, and then after each command behind that.
    pub digests: Vec<(u64, [u8; 32])>,
}

impl Remains {
    /// The last command that it knows to be committed.
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.digests.first().map_or(0, |(index, _)| *index)
    }

    /// The state after all that it holds.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        self.digests.last().map_or([0; 32], |(_, digest)| *digest)
    }

    /// How many commands it holds of which it does not know whether they are committed, and `heir` has not.
    #[must_use]
    pub fn beyond(&self, heir: &Self) -> usize {
        let foreign = |entry: &&(u64, [u8; 32])| entry.0 > heir.committed() && !heir.digests.contains(entry);
        self.digests.iter().skip(1).filter(foreign).count()
    }

    /// Whether it has everything that `other` knows to be committed. Committed entries are the same everywhere, so of
    /// those that it knows to be committed itself the number is enough.
    fn covers(&self, other: &Self) -> bool {
        let known = other.digests.first();
        other.committed() <= self.committed() || known.is_some_and(|entry| self.digests.contains(entry))
    }
}

/// Who of the survivors goes on: the one that loses nothing that any of them knows to be committed, and has most beside.
/// Of equals one that may serve, then the one with the lowest number.
#[must_use]
pub fn heir_of<'a>(state: &State, remains: &'a [Remains]) -> Option<&'a Remains> {
    let serves = |node: NodeId| state.members.get(&node).is_some_and(|member| member.role == Role::Voter);
    let able = remains.iter().filter(|one| state.may_inherit(one.node));
    able.filter(|one| remains.iter().all(|other| one.covers(other)))
        .max_by_key(|one| (one.last, serves(one.node), Reverse(one.node)))
}

impl Recovery {
    /// The log entry that it is.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.last.1.saturating_add(1)
    }

    /// Whether it was not carried out, as a node knows that is not the heir and remembers this of him.
    #[must_use]
    pub const fn is_void(&self, heir: &Memory) -> bool {
        heir.shared >= self.index()
    }

    /// Whether the heir may still begin with it, by its own clock, at whose `told_unix_ms` it was told.
    #[must_use]
    pub const fn may_begin(told_unix_ms: u64, unix_ms: u64) -> bool {
        unix_ms.abs_diff(told_unix_ms) <= RECOVERY_BEGINS_MS_MAX
    }

    /// What it means for `node`.
    #[must_use]
    pub fn part_of(&self, node: NodeId) -> Part {
        if node == self.heir {
            Part::Heir
        } else if self.lost.contains(&node) {
            Part::Lost
        } else {
            Part::Follower
        }
    }

    /// The state for a survivor to go by until it has read so far: with the heir as the only voter, and without those
    /// who were given up.
    #[must_use]
    pub fn view(&self, state: Arc<State>) -> Arc<State> {
        if state.applied >= self.index() {
            return state;
        }
        let mut view = State::clone(&state);
        view.give_up(self);
        Arc::new(view)
    }
}
