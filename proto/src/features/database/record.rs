//! What the replicated state holds about one database, and how a request changes it.

use super::spec::Engine;
use crate::id::NodeId;
use crate::rules::{Rule, Rules};
use alloc::collections::BTreeSet;
use serde::{Deserialize, Serialize};

/// A place in the write-ahead log. Each promotion begins a higher timeline, so the order is that of history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub timeline: u32,
    /// In bytes, or for MariaDB in transactions.
    pub lsn: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The log index of the last change.
    pub revision: u64,
    /// The log index of the last promotion.
    pub epoch: u64,
    /// Data of an earlier epoch may hold commits that the primary lacks. It is replaced only on the servers in `replace`.
    pub epoch_min: u64,
    pub primary: NodeId,
    /// The copies that have every acknowledged commit.
    pub synced: BTreeSet<NodeId>,
    /// The primary and these copies have reached this position. One that is behind it was restored from an image.
    pub floor: Position,
    /// Tells this database's data from any other.
    pub system_id: u64,
    /// That of the request behind the last change. A keeper that finds its own knows that the record is recent.
    pub nonce: u64,
    /// The servers that set their data aside, and get a new copy.
    pub replace: BTreeSet<NodeId>,
    /// The primary that the last takeover replaced, until the new one changes its copies. MariaDB stays closed until then.
    pub previous: Option<NodeId>,
}

/// A change that a server asks for. Once signed, it can be committed until the revision changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// 0 if there is no record.
    pub revision: u64,
    /// Random, and new after each start of the agent.
    pub nonce: u64,
    pub change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// The author's running database becomes the first primary. From the primary itself: it has other data now, and the copies set theirs aside.
    Adopt { system_id: u64 },
    /// The primary waits for `node`, which has replayed everything up to `floor`.
    Grow { node: NodeId, floor: Position },
    /// The primary is about to stop waiting for these copies.
    Shrink(BTreeSet<NodeId>),
    /// The author can be promoted: a synchronous copy, or the primary after a restart.
    Promote,
    /// The primary does not serve, and a copy should take over.
    HandOver,
    /// The author has forgotten commits between its takeover and its promotion. The previous primary has them all.
    GiveBack,
}

/// What is known when a copy offers to take over.
#[derive(Clone, Copy, Debug, Default)]
pub struct Takeover {
    /// The primary hands over, is isolated, or is silent for a majority. This limits disruption; safety does not need it.
    pub is_due: bool,
    /// The copy's position.
    pub position: Position,
    /// What the primary last saw on all synchronous copies.
    pub confirmed: Position,
}

impl Record {
    /// Whether commits would wait if this server stopped now, although another could go on without it.
    #[must_use]
    pub fn waits_for(&self, node: NodeId, engine: Engine) -> bool {
        // A new primary of MariaDB opens only after one more entry, and this server may be the leader.
        let is_switching = engine == Engine::MariaDb && self.previous == Some(node);
        is_switching || self.synced.contains(&node) || (self.primary == node && !self.synced.is_empty())
    }

    /// The first record, or one in which an operator has chosen the primary.
    #[must_use]
    pub fn begin(index: u64, primary: NodeId, system_id: u64) -> Self {
        Self {
            revision: index,
            epoch: index,
            epoch_min: index,
            primary,
            synced: BTreeSet::new(),
            floor: Position::default(),
            system_id,
            nonce: 0,
            replace: BTreeSet::new(),
            previous: None,
        }
    }

    /// The same, and the other `servers` set their data aside: it may have commits that the primary lacks.
    pub(super) fn begin_anew(
        index: u64,
        primary: NodeId,
        system_id: u64,
        servers: &BTreeSet<NodeId>,
    ) -> Self {
        let mut replace = servers.clone();
        replace.remove(&primary);
        Self { replace, ..Self::begin(index, primary, system_id) }
    }

    /// Whether no request has followed the entry that has begun it. Each request leaves its nonce.
    pub(super) const fn is_chosen_by_operator(&self) -> bool {
        self.revision == self.epoch_min && self.nonce == 0
    }

    /// The record after the entry at `index`, which holds a request of the node `by`. `None` if it is refused.
    #[must_use]
    pub fn after(
        &self,
        index: u64,
        by: NodeId,
        request: &Request,
        takeover: Takeover,
        rules: Rules,
    ) -> Option<Self> {
        if request.revision != self.revision && rules.has(Rule::D3Revision) {
            return None;
        }
        let mut next = Self { revision: index, nonce: request.nonce, ..self.clone() };
        match (&request.change, by == self.primary) {
            (Change::Grow { node, floor }, true) if *node != by => {
                next.synced.insert(*node);
                next.replace.remove(node);
                (next.floor, next.previous) = (self.floor.max(*floor), None);
            }
            (Change::Shrink(nodes), true) => (next.synced, next.previous) = (&self.synced - nodes, None),
            (Change::Promote, true) if !rules.has(Rule::D4Emptied) => next.epoch = index,
            (Change::Promote, true) => (next.epoch, next.synced) = (index, BTreeSet::new()),
            (Change::Promote, false) => {
                next.floor = self.floor.max(takeover.confirmed);
                let is_synced = self.synced.contains(&by) || !rules.has(Rule::D3Synced);
                let is_current = takeover.position >= next.floor || !rules.has(Rule::D5Floor);
                if !(takeover.is_due && is_synced && is_current) {
                    return None;
                }
                (next.primary, next.epoch, next.synced) = (by, index, BTreeSet::new());
                next.previous = Some(self.primary);
            }
            (Change::GiveBack, true) => (next.primary, next.epoch) = (next.previous.take()?, index),
            (
                Change::Adopt { .. }
                | Change::Grow { .. }
                | Change::Shrink(_)
                | Change::HandOver
                | Change::GiveBack,
                _,
            ) => {
                return None;
            }
        }
        Some(next)
    }
}
