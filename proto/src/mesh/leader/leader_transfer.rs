//! Leadership transfer: a leader steps down for a voter that reaches more of the others.
//!
//! A link can break between two nodes that both reach all others (Alquraan et al., OSDI 2018). Also, a server
//! that was away does not know the keys of nodes admitted since. If such a node leads, the server cannot
//! receive the entry that admits it. A node that does not hear the leader gets no entries and cannot be a
//! successor, so leadership should go to a node that reaches all voters.
//!
//! A link that carries only one way counts as broken: the leader may well hear a node that gets none of its entries.
//!
//! **Invariant.** The leader steps down only for a voter that reaches a strict superset of the voters that it
//! reaches, so leadership cannot oscillate. One voter's report is enough and may be false, so this happens at
//! most once per [`AGAIN`].
//!
//! Databases add two cases. A leader that does not reach one of their servers steps down sooner, because writers may be
//! waiting for an entry. And a primary does not stay the leader, because its loss would need an election first.

use crate::id::NodeId;
use crate::limits::PATIENCE;
use crate::liveness;
use crate::marks::Mark;
use crate::mesh::{Effect, Mesh};
use crate::time::{Instant, Span};
use alloc::{collections::BTreeSet, vec::Vec};

/// How long another voter must be better connected. Short link failures and restarts must not count.
const LASTS: Span = Span::from_ms(10_000);
/// How long the old leader stays out of elections, which take a second or two.
const ASIDE: Span = Span::from_ms(5_000);
/// The minimum interval between transfers.
const AGAIN: Span = Span::from_ms(600_000);
/// The same for a leader that does not reach the copy of a database, which could then not take over.
const AGAIN_WITHOUT_COPY: Span = Span::from_ms(60_000);
/// [`LASTS`] and [`AGAIN`] for a leader that does not reach the primary of a database.
const WITHOUT_PRIMARY: (Span, Span) = (Span::from_ms(1_500), Span::from_ms(15_000));

#[derive(Debug, Default)]
pub(crate) struct LeaderTransfer {
    /// Since when another voter has been better connected than this leader.
    since: Option<Instant>,
    /// When this node last stepped down.
    gave: Option<Instant>,
}

impl LeaderTransfer {
    /// Whether this node must not lead, because it has just stepped down.
    pub(crate) fn has_stepped_down(&self, now: Instant) -> bool {
        self.gave.is_some_and(|gave| now.since(gave) < ASIDE)
    }
}

impl Mesh {
    /// Steps down if another voter has been better connected for long enough.
    pub(crate) fn transfer_leadership_if_due(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.raft.leading || !self.has_better_connected_voter(now) {
            self.leader_transfer.since = None;
            return;
        }
        let since = *self.leader_transfer.since.get_or_insert(now);
        let (lasts, again) = self.transfer_waits(now);
        if now.since(since) >= lasts && self.leader_transfer.gave.is_none_or(|gave| now.since(gave) >= again)
        {
            Mark::LeadershipTransferred.hit();
            self.leader_transfer = LeaderTransfer { since: None, gave: Some(now) };
            self.publish_rejected_leaders(now, out);
        }
    }

    /// For how long another voter must be better connected, and how long ago this node must last have stepped down.
    fn transfer_waits(&self, now: Instant) -> (Span, Span) {
        let is_missed = |node: NodeId| !self.reaches_both_ways(now, node);
        let mut primaries = self.state.databases.values().map(|record| record.primary);
        let mut servers = self.state.databases.keys().flat_map(|name| self.state.database_servers(name));
        if primaries.any(is_missed) {
            WITHOUT_PRIMARY
        } else if servers.any(is_missed) {
            (LASTS, AGAIN_WITHOUT_COPY)
        } else {
            (LASTS, AGAIN)
        }
    }

    fn reaches_both_ways(&self, now: Instant, node: NodeId) -> bool {
        node == self.me || (self.hears(now, node) && !self.reports_silence(now, node, self.me))
    }

    /// Whether a fresh report of `listener` says that it does not hear `speaker`.
    pub(in crate::mesh) fn reports_silence(&self, now: Instant, listener: NodeId, speaker: NodeId) -> bool {
        let reach = self.peer_table.fresh_report(now, listener).and_then(|report| report.reach_of(speaker));
        reach.is_some_and(|reach| u64::from(reach.heard_ms_ago) >= PATIENCE.as_ms())
    }

    /// Whether a following voter reaches all voters that this leader reaches, and at least one more. If this leader is a
    /// primary and reaches all, it is enough that the voter is no primary.
    fn has_better_connected_voter(&self, now: Instant) -> bool {
        let voters = &self.state.config.voters;
        let mine: BTreeSet<NodeId> =
            voters.iter().copied().filter(|voter| self.reaches_both_ways(now, *voter)).collect();
        let is_primary = |node: NodeId| self.state.replaceable_primaries().any(|primary| primary == node);
        let reaches_all = mine.len() == voters.len();
        if reaches_all && !is_primary(self.me) {
            return false;
        }
        let follows = |node: &NodeId| {
            let row = self.peer_table.rows().get(node)?;
            let follows = row.report.log.leader == Some(self.me) && !self.is_rejected_as_leader(now, *node);
            follows.then_some(row)
        };
        mine.iter().filter(|voter| **voter != self.me).any(|voter| {
            let Some(row) = follows(voter) else { return false };
            let hears = |node: &NodeId| {
                node == voter
                    || (liveness::reaches(row, *node, now, PATIENCE)
                        && !self.reports_silence(now, *node, *voter))
            };
            mine.iter().all(hears)
                && if reaches_all { !is_primary(*voter) } else { voters.difference(&mine).any(hears) }
        })
    }
}
