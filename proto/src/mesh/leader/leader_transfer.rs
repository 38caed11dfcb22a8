//! A leader gives way to a voter that hears more of the others than it does itself.
//!
//! Links break between two nodes while both reach everybody else (Alquraan et al., OSDI 2018). And a server that was away does not
//! know the key of whoever was admitted meanwhile: if that one leads by now, it never learns of it from the only one that would tell.
//! Whoever does not hear the leader gets no entries, and is no successor for the site; so the lead goes where everybody is heard.
//!
//! **Invariant.** Only to somebody who hears all that the leader hears, and more: no two nodes send the lead to and fro. One voter's word
//! is enough for that, and it may be a lie: hence no more than once in [`AGAIN`].

use crate::id::NodeId;
use crate::limits::PATIENCE;
use crate::liveness;
use crate::marks::Mark;
use crate::mesh::{Effect, Mesh};
use crate::time::{Instant, Span};
use alloc::{collections::BTreeSet, vec::Vec};

/// How long somebody else has to hear more: links break for a moment, and a restarted node takes one to connect.
const LASTS: Span = Span::from_ms(10_000);
/// How long the leader keeps out of the way: an election takes a second or two.
const ASIDE: Span = Span::from_ms(5_000);
/// How soon it may give way again.
const AGAIN: Span = Span::from_ms(600_000);

/// Whether this node gives way.
#[derive(Debug, Default)]
pub(crate) struct LeaderTransfer {
    /// Since when it leads and somebody else hears more.
    since: Option<Instant>,
    /// When it gave way last.
    gave: Option<Instant>,
}

impl LeaderTransfer {
    /// Whether it may not lead at `now`.
    pub(crate) fn is_aside(&self, now: Instant) -> bool {
        self.gave.is_some_and(|gave| now.since(gave) < ASIDE)
    }
}

impl Mesh {
    /// Gives way, if it is time to.
    pub(crate) fn give_way(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.raft.leading || !self.is_outheard(now) {
            self.leader_transfer.since = None;
            return;
        }
        let since = *self.leader_transfer.since.get_or_insert(now);
        if now.since(since) >= LASTS && self.leader_transfer.gave.is_none_or(|gave| now.since(gave) >= AGAIN)
        {
            Mark::GaveWay.hit();
            self.leader_transfer = LeaderTransfer { since: None, gave: Some(now) };
            self.tell_forsaken(now, out);
        }
    }

    /// Whether a voter that follows this leader hears all voters that it hears, and another one.
    fn is_outheard(&self, now: Instant) -> bool {
        let voters = &self.state.config.voters;
        let mine: BTreeSet<NodeId> =
            voters.iter().copied().filter(|voter| *voter == self.me || self.hears(now, *voter)).collect();
        if mine.len() == voters.len() {
            return false;
        }
        let follows = |node: &NodeId| {
            let row = self.rows.get(node)?;
            let follows = row.report.log.leader == Some(self.me) && !self.leads_nobody(now, *node);
            follows.then_some(row)
        };
        mine.iter().filter(|voter| **voter != self.me).any(|voter| {
            let Some(row) = follows(voter) else { return false };
            let hears = |node: &NodeId| node == voter || liveness::reaches(row, *node, now, PATIENCE);
            mine.iter().all(hears) && voters.difference(&mine).any(hears)
        })
    }
}
