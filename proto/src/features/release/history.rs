//! The releases that the servers keep, and the way back to one of them.
//!
//! **Invariant.** The last signed release is always kept. After a quarantine or an isolation, no release is approved that has followed from
//! that server since the first sign of a break-in.

use super::{FOLLOW_SINCE, Had, Kept, Origin, Stored, SyncRecord};
use crate::command::Outcome;
use crate::id::{Digest, NodeId};
use crate::incident::{Incident, IncidentKind};
use crate::limits::{DAY_MS, RELEASES_KEPT_MAX};
use crate::reason::{Reason, Refusal};
use crate::state::State;
use alloc::collections::BTreeSet;

impl State {
    /// The fingerprint of the release that a server had after its last sync.
    #[must_use]
    pub fn release_had_by(&self, node: NodeId) -> Option<Digest> {
        self.releases.had.get(&node).map(|had| had.fingerprint)
    }

    /// Whether a server has missed the approved release.
    #[must_use]
    pub fn has_older_release(&self, node: NodeId) -> bool {
        let both = self.release_had_by(node).zip(self.releases.approved);
        both.is_some_and(|(had, approved)| had != approved.fingerprint)
    }

    /// Whether somebody else may have changed this server.
    #[must_use]
    pub fn is_suspect(&self, node: NodeId) -> bool {
        self.quarantines.contains_key(&node)
            || self.signs_of_break_in(node).any(|incident| incident.closed_unix_ms.is_none())
    }

    /// `nodes` have that release now, and a copy of it.
    pub(super) fn approve(&mut self, release: Stored, sync: &SyncRecord, nodes: &[NodeId]) {
        self.releases.approved = Some(release);
        if self.version < FOLLOW_SINCE {
            return;
        }
        self.record_release_of(nodes);
        let kept = &mut self.releases.kept;
        if kept.iter().all(|it| it.release.index != release.index) {
            // A signed one is the basis of those that follow.
            kept.retain(|it| {
                it.release.fingerprint != release.fingerprint
                    || (it.release.is_signed() && !release.is_signed())
            });
            kept.push(Kept { release, from: sync.from, unix_ms: sync.unix_ms });
        }
        if kept.len() > RELEASES_KEPT_MAX {
            let last_signed = kept.iter().rposition(|it| it.release.is_signed());
            kept.remove(usize::from(last_signed == Some(0)));
        }
    }

    pub(super) fn record_release_of(&mut self, nodes: &[NodeId]) {
        let Some(Stored { index, fingerprint, .. }) = self.releases.approved else { return };
        if self.version >= FOLLOW_SINCE {
            self.releases.had.retain(|node, _| self.members.contains_key(node));
            self.releases.had.extend(nodes.iter().map(|node| (*node, Had { index, fingerprint })));
        }
    }

    /// Gives a kept release to the servers `on`, or to all if that is empty.
    pub(crate) fn go_back(
        &mut self,
        index: u64,
        release: u64,
        on: BTreeSet<NodeId>,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let kept = self.releases.kept.iter().map(|kept| kept.release).chain(self.releases.approved);
        let release =
            kept.into_iter().find(|it| it.index == release).ok_or(Reason::NoSuchRelease { release })?;
        self.releases.sync = Some(self.sync_of_kept(index, release, on, unix_ms));
        Ok(Outcome::Done)
    }

    /// The log does not know which servers are up. If the first is down, it is skipped.
    pub(super) fn sync_of_kept(
        &self,
        index: u64,
        release: Stored,
        on: BTreeSet<NodeId>,
        unix_ms: u64,
    ) -> SyncRecord {
        let servers =
            self.trusted().filter(|node| self.has_release(*node) && (on.is_empty() || on.contains(node)));
        let turn = servers.min_by_key(|node| Some(*node) == self.release_reference());
        let (from, origin) = (turn.unwrap_or_default(), Origin::Kept(release));
        SyncRecord { origin, on, unix_ms, turn, ..SyncRecord::new(index, from, release.fingerprint) }
    }

    /// Takes back what has followed from a server that is now in quarantine or isolated.
    pub(crate) fn distrust_releases_of(&mut self, index: u64, node: NodeId, unix_ms: u64) {
        // A flood and a demotion end by themselves, and may be the beginning all the same.
        let counts = |incident: &&Incident| {
            let ends_by_itself =
                matches!(incident.matter, IncidentKind::OutboundFlood(_) | IncidentKind::Demoted(_));
            incident.closed_unix_ms.is_none_or(|at| ends_by_itself && unix_ms.saturating_sub(at) < DAY_MS)
        };
        let first_sign = self.signs_of_break_in(node).filter(counts).map(|incident| incident.id).min();
        let is_tainted = |kept: &Kept| {
            kept.from == node
                && !kept.release.is_signed()
                && first_sign.is_some_and(|at| kept.release.index > at)
        };
        let is_under_way = self.releases.sync.as_ref().is_some_and(|sync| {
            sync.turn.is_some() && sync.from == node && matches!(sync.origin, Origin::Followed(_))
        });
        let approved = self.releases.approved;
        let was_approved =
            self.releases.kept.iter().any(|kept| is_tainted(kept) && Some(kept.release) == approved);
        self.releases.kept.retain(|kept| !is_tainted(kept));
        if was_approved {
            self.releases.approved = self.releases.kept.last().map(|kept| kept.release);
        }
        let Some(release) = self.releases.approved.filter(|_| was_approved || is_under_way) else { return };
        // Its files stay as they are, and count as its own change: they may be evidence, or a deployment before a false alarm.
        self.releases.had.insert(node, Had { index: release.index, fingerprint: release.fingerprint });
        let others = BTreeSet::from_iter(self.trusted().filter(|other| *other != node));
        self.releases.sync = Some(self.sync_of_kept(index, release, others, unix_ms));
    }

    fn signs_of_break_in(&self, node: NodeId) -> impl Iterator<Item = &Incident> {
        use IncidentKind::{Access, Copied, Demoted, HostKey, Integrity, OutboundFlood};
        let signs = [Access, Copied, Demoted, HostKey, Integrity, OutboundFlood].map(|kind| kind(node));
        self.incidents.iter().filter(move |incident| signs.contains(&incident.matter))
    }
}
