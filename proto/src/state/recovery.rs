//! Recovery of a mesh that has permanently lost its majority.
//!
//! Raft commits nothing without a majority, not even a voter change. An admin's signature therefore replaces
//! the majority, and the log continues from the copy on one survivor: the recovery node (`recovery_node`).
//!
//! ```text
//! survivors ─ log summaries ─▶ choose the recovery node: the newest log with all entries known to be committed
//! admin ─ Act::Recover ─┬─▶ recovery node: stores the order and stops. Before its next start, the order and the
//!                       │   resulting member lists are appended to its log, and all entries count as committed
//!                       ├─▶ other survivors: store it, restart, and replace their logs with the recovery node's
//!                       └─▶ lost nodes: store it and never join again
//! ```
//!
//! The order names the preceding entry and the state digest after it. A digest covers the whole log up to
//! there, so the order fits one position of one log. It is an ordinary entry: nodes admitted later read it,
//! and `apply` checks it like any other. From there on the old voters do not count:
//!
//! | lost voters that return | if they reach the recovered mesh | if they do not |
//! |---|---|---|
//! | one | is refused, receives the order, stops permanently | has no majority |
//! | a majority | each waits briefly for silent peers at startup, and so receives the order first | **continue as the old mesh** |
//!
//! The last case cannot be prevented: these nodes form a valid quorum and cannot learn of the recovery. The
//! operator is warned before signing and must make sure that they are off. The same holds for nodes that kept
//! running behind a network partition. They stop when it heals.
//!
//! An order that was signed but never applied is dangerous, because it can stop nodes. It therefore becomes
//! void:
//!
//! | for | as soon as |
//! |---|---|
//! | the recovery node | its log has advanced, or its agent did not restart within [`RECOVERY_BEGINS_MS_MAX`] of receiving it |
//! | any other node | it has seen the recovery node's state advance together with its own, which a recovered state never does |
//! | all nodes | another order of the same admin is applied |
//!
//! The first rule covers a recovery node that is not restarted in time, when the others may be back. If its
//! clock is wrong, the admin signs again. The second rule uses no clock. A hostile recovery node can keep the
//! order usable only by visibly reporting a lag of more than [`TRAIL_MAX`](crate::limits::TRAIL_MAX) entries.
//!
//! **Invariant.** Every entry in the recovery node's log is kept, whether or not it was known to be
//! committed. That node grants no lease until the longest lease has expired, and never one for an epoch of an
//! older plan, so the previous holder has stopped by then. Every step requires an admin's signature, and an
//! order superseded by a later one of the same admin has no effect.
//!
//! Deliberately absent: recovery while a majority answers (use `stead remove`), and undoing a recovery that
//! has begun.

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

/// A node's role in a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// The recovery node, which continues with its own log.
    Heir,
    /// Continues with the recovery node's log.
    Follower,
    /// Is permanently removed.
    Lost,
}

/// A completed recovery, which the mesh presents to nodes that return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    /// Its log index.
    pub index: u64,
    /// The signed order, as proof.
    pub order: Signed<Order>,
    /// The removed nodes, with their addresses.
    pub lost: Vec<Member>,
    /// The survivors that follow the recovery node.
    pub followers: BTreeSet<NodeId>,
}

/// A summary of one survivor's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    pub node: NodeId,
    /// The term of its vote.
    pub term: u64,
    /// The last entry that it holds, (term, index).
    pub last: (u64, u64),
    /// (index, state digest) after the last entry known to be committed, then after each later command.
    pub digests: Vec<(u64, [u8; 32])>,
}

impl LogSummary {
    /// The last command that it knows to be committed.
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.digests.first().map_or(0, |(index, _)| *index)
    }

    /// The state digest after its whole log.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        self.digests.last().map_or([0; 32], |(_, digest)| *digest)
    }

    /// Counts its commands that are not known to be committed and that `recovery_node` lacks.
    #[must_use]
    pub fn beyond(&self, recovery_node: &Self) -> usize {
        let foreign = |entry: &&(u64, [u8; 32])| {
            entry.0 > recovery_node.committed() && !recovery_node.digests.contains(entry)
        };
        self.digests.iter().skip(1).filter(foreign).count()
    }

    /// Whether it has every entry that `other` knows to be committed. Committed entries are equal on all
    /// nodes, so up to its own commit index it is enough to compare indexes.
    fn covers(&self, other: &Self) -> bool {
        let known = other.digests.first();
        other.committed() <= self.committed() || known.is_some_and(|entry| self.digests.contains(entry))
    }
}

/// Chooses the recovery node: the survivor with the newest log that has every entry known to be committed.
/// Ties go to a node that may serve, then to the lowest ID.
#[must_use]
pub fn choose_recovery_node<'a>(state: &State, remains: &'a [LogSummary]) -> Option<&'a LogSummary> {
    let serves = |node: NodeId| state.members.get(&node).is_some_and(|member| member.role == Role::Voter);
    let able = remains.iter().filter(|one| state.can_be_recovery_node(one.node));
    able.filter(|one| remains.iter().all(|other| one.covers(other)))
        .max_by_key(|one| (one.last, serves(one.node), Reverse(one.node)))
}

impl Recovery {
    /// The log index of the recovery entry.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.last.1.saturating_add(1)
    }

    /// Whether another node's record of the recovery node proves that the order was not applied.
    #[must_use]
    pub const fn is_void(&self, recovery_node: &Memory) -> bool {
        recovery_node.shared >= self.index()
    }

    /// Whether the recovery node may still begin. It received the order at `told_unix_ms`, by its own clock.
    #[must_use]
    pub const fn may_begin(told_unix_ms: u64, unix_ms: u64) -> bool {
        unix_ms.abs_diff(told_unix_ms) <= RECOVERY_BEGINS_MS_MAX
    }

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

    /// The state that a survivor uses until it has applied the recovery entry: the recovery node is the only
    /// voter, and the lost nodes are removed.
    #[must_use]
    pub fn view(&self, state: Arc<State>) -> Arc<State> {
        if state.applied >= self.index() {
            return state;
        }
        let mut view = State::clone(&state);
        view.remove_lost(self);
        Arc::new(view)
    }
}
