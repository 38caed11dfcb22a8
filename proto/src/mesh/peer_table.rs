//! What this node has last heard from each other one.

use crate::id::NodeId;
use crate::limits::PATIENCE;
use crate::liveness::{self, Liveness, Row};
use crate::report::Report;
use crate::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    /// The last report of each node, including this one.
    rows: BTreeMap<NodeId, Row>,
    heard: BTreeMap<NodeId, Instant>,
    rtt_us: BTreeMap<NodeId, u32>,
    /// As last judged, and since when.
    liveness: BTreeMap<NodeId, (Liveness, Instant)>,
}

impl PeerTable {
    pub(crate) const fn rows(&self) -> &BTreeMap<NodeId, Row> {
        &self.rows
    }

    /// A node's last report, however old.
    pub(crate) fn last_report(&self, node: NodeId) -> Option<&Report> {
        self.rows.get(&node).map(|row| &*row.report)
    }

    pub(crate) fn fresh_report(&self, now: Instant, node: NodeId) -> Option<&Report> {
        self.rows.get(&node).filter(|row| is_fresh(row, now)).map(|row| &*row.report)
    }

    pub(crate) fn fresh_reports(&self, now: Instant) -> impl Iterator<Item = &Report> + Clone {
        self.rows.values().filter(move |row| is_fresh(row, now)).map(|row| &*row.report)
    }

    /// When the last message of a peer arrived.
    pub(crate) fn heard(&self, peer: NodeId) -> Option<Instant> {
        self.heard.get(&peer).copied()
    }

    /// Zero if the peer is not connected.
    pub(crate) fn rtt_us(&self, peer: NodeId) -> u32 {
        self.rtt_us.get(&peer).copied().unwrap_or_default()
    }

    /// The last verdict of [`Self::update_liveness`], and since when it holds.
    pub(super) fn liveness(&self, node: NodeId) -> Option<(Liveness, Instant)> {
        self.liveness.get(&node).copied()
    }

    /// The liveness of `node` at this moment, as `me` sees it.
    pub(super) fn judge(&self, now: Instant, me: NodeId, node: NodeId) -> Liveness {
        liveness::judge(node, me, now, PATIENCE, self.heard(node), &self.rows)
    }

    pub(super) fn update_liveness(&mut self, now: Instant, me: NodeId, node: NodeId) {
        let judged = self.judge(now, me, node);
        if self.liveness(node).is_none_or(|(known, _)| known != judged) {
            self.liveness.insert(node, (judged, now));
        }
    }

    pub(super) fn take_row(&mut self, row: Row) {
        self.rows.insert(row.report.from, row);
    }

    pub(super) fn hear(&mut self, now: Instant, peer: NodeId) {
        self.heard.insert(peer, now);
    }

    pub(super) fn take_round_trip(&mut self, peer: NodeId, rtt_us: u32) {
        self.rtt_us.insert(peer, rtt_us);
    }

    pub(super) fn keep_only(&mut self, trusted: &BTreeSet<NodeId>) {
        self.rows.retain(|node, _| trusted.contains(node));
        self.heard.retain(|node, _| trusted.contains(node));
        self.rtt_us.retain(|node, _| trusted.contains(node));
        self.liveness.retain(|node, _| trusted.contains(node));
    }
}

fn is_fresh(row: &Row, now: Instant) -> bool {
    now.since(row.received) < PATIENCE
}
