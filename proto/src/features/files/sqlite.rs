//! A SQLite database on several servers: whose snapshot all of them take.
//!
//! One server writes. Its snapshots form a generation, and the endpoint's next holder begins the next one with its
//! first change. A generation's number is the log index of that holder's plan, so the latest holder wins.
//!
//! **Invariant.** Nothing is merged. A server keeps its own database beside a snapshot that lacks some of its changes.

use crate::codec::versions::MeshVersion;
use crate::id::NodeId;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The first version whose servers send single pages, and take a snapshot at little cost.
pub const PAGES_SINCE: MeshVersion = MeshVersion(15);

/// Servers that have ever written to one database.
const AUTHORS_MAX: usize = 64;
/// More log entries or snapshots than a mesh makes in a century.
const LEAP_MAX: u64 = 1 << 36;
/// The log names a new holder within this time, even if the old one was the leader.
const HOLDER_KNOWN_MS: u64 = 5_000;

/// That of a snapshot. A greater one replaces a lesser.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    pub generation: u64,
    /// The number of snapshots in its history.
    pub sequence: u64,
    pub author: NodeId,
    /// Each author's last snapshot in that history, as its Unix time in milliseconds. Unlike a counter, that does not
    /// repeat on a server that is restored from an image.
    pub changes: BTreeMap<NodeId, u64>,
}

/// The application's file, compared with this server's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Live {
    Missing,
    Same,
    Changed,
}

/// The state of a change that looks like a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Brake {
    Off,
    Holds,
    /// An operator has accepted what it held.
    Released,
}

/// Where a server's unpublished changes may come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It may have held the endpoint since its database last equalled its snapshot.
    Visitors,
    Stray,
}

#[derive(Clone, Debug)]
pub struct Facts<'a> {
    pub me: NodeId,
    pub unix_ms: u64,
    /// The first server in `on`, whose database is adopted.
    pub first: Option<NodeId>,
    /// With the log index of its plan.
    pub holder: Option<(NodeId, u64)>,
    pub own: Option<&'a Version>,
    pub live: Live,
    /// For how long it has been [`Live::Changed`].
    pub changed_ms: u64,
    pub brake: Brake,
    pub origin: Origin,
    /// Whether `own` was the latest snapshot until some seconds ago.
    pub was_current: bool,
    /// The snapshots of the peers that have just answered.
    pub peers: &'a BTreeMap<NodeId, Version>,
    pub silence: Silence,
}

/// Of the peers that have not just answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    Nobody,
    /// One may be starting, or have been missed once.
    Recent,
    Lasting,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// A snapshot of the application's file gets this version.
    Publish(Version),
    Take(NodeId),
    /// Take that snapshot as the own one, and leave the application's file as it is.
    Follow(NodeId),
    /// The application's file is gone, and the own snapshot takes its place.
    Recover,
    /// The application has written on a server that does not hold the endpoint.
    Stray,
}

impl Facts<'_> {
    #[must_use]
    pub fn decide(&self) -> Step {
        let best = self.peers.iter().max_by_key(|(_, version)| *version);
        let newer = best.filter(|(_, best)| Some(*best) > self.own).map(|(peer, _)| *peer);
        let is_holder = self.holder.is_some_and(|(holder, _)| holder == self.me);
        let is_changed = self.live == Live::Changed && self.own.is_some();
        match (self.brake, newer) {
            (Brake::Off, _) => {}
            (Brake::Holds, Some(peer)) => return Step::Follow(peer),
            (Brake::Holds, None) => return Step::Wait,
            (Brake::Released, _) => return Step::Publish(self.next()),
        }
        // Visitors have seen these changes. The last ones of the old holder give way, but not a later generation.
        let is_overruled =
            best.zip(self.own).is_some_and(|((_, best), own)| own.author == self.me && best > own);
        if is_changed && is_holder && self.was_current && !is_overruled {
            return Step::Publish(self.next());
        }
        // It may be the holder already.
        if is_changed && !is_holder && newer.is_some() && self.changed_ms < HOLDER_KNOWN_MS {
            return Step::Wait;
        }
        if let Some(peer) = newer {
            return Step::Take(peer);
        }
        if self.live == Live::Missing && self.own.is_some() {
            return Step::Recover;
        }
        let may_publish = match self.own {
            _ if self.live != Live::Changed => false,
            None => self.first == Some(self.me) && self.silence == Silence::Nobody,
            // An old holder that went on publishing would keep the new one from ever beginning.
            Some(own) if own.author == self.me && self.origin == Origin::Visitors => true,
            Some(_) if !is_holder => return Step::Stray,
            // A generation that began from an old snapshot would replace everything that came after it.
            Some(_) => self.silence != Silence::Recent,
        };
        if may_publish { Step::Publish(self.next()) } else { Step::Wait }
    }

    fn next(&self) -> Version {
        let mut next = self.own.cloned().unwrap_or_default();
        let best = self.peers.values().max().filter(|best| Some(*best) > self.own);
        if best.is_some() || self.own.is_none_or(|own| own.author != self.me) {
            let latest = best.map_or(next.generation, |best| best.generation);
            let planned = self.holder.filter(|(holder, _)| *holder == self.me).map_or(0, |(_, index)| index);
            (next.generation, next.author) = (latest.saturating_add(1).max(planned), self.me);
        }
        next.add_change(self.me, self.unix_ms);
        next
    }
}

impl Version {
    /// Makes it that of the next snapshot.
    pub fn add_change(&mut self, author: NodeId, unix_ms: u64) {
        self.sequence = self.sequence.saturating_add(1);
        let before = self.changes.remove(&author).unwrap_or_default();
        // The lowest numbers are those of servers that were replaced long ago.
        while self.changes.len() >= AUTHORS_MAX {
            self.changes.pop_first();
        }
        self.changes.insert(author, unix_ms.max(before.saturating_add(1)));
    }

    /// When its author made it, by that server's clock.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.changes.get(&self.author).copied().unwrap_or_default()
    }

    /// Whether a peer's version may be taken. After one with the greatest numbers, no honest writer could win again.
    #[must_use]
    pub fn is_plausible(&self, own: Option<&Self>) -> bool {
        let [generation, sequence] = own.map_or([0; 2], |own| [own.generation, own.sequence]);
        self.generation.saturating_sub(generation).max(self.sequence.saturating_sub(sequence)) <= LEAP_MAX
            && self.changes.len() <= AUTHORS_MAX
    }

    /// Whether a server that takes this snapshot would lose anything.
    #[must_use]
    pub fn lacks_changes_of(&self, own: Option<&Self>, live: Live) -> bool {
        let is_missing = |(node, at)| self.changes.get(node) < Some(at);
        match live {
            Live::Missing | Live::Same => own.is_some_and(|own| own.changes.iter().any(is_missing)),
            Live::Changed => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    #[test]
    fn only_the_first_server_begins_and_only_if_no_peer_has_a_snapshot() {
        assert_eq!(step(B, None, None, Silence::Nobody), Step::Wait);
        assert_eq!(step(A, None, None, Silence::Lasting), Step::Wait);
        assert_eq!(step(A, None, Some(&write(A, None, 5)), Silence::Nobody), Step::Take(B));
    }

    #[test]
    fn the_next_holder_wins_and_the_old_one_keeps_what_it_had_not_sent() {
        let base = write(A, None, 5);
        let (unsent, next) = (write(A, Some(&write(A, Some(&base), 6)), 99), write(B, Some(&base), 7));
        assert_eq!(step(A, Some(&unsent), Some(&next), Silence::Nobody), Step::Take(B));
        assert!(
            next.lacks_changes_of(Some(&unsent), Live::Same)
                && !next.lacks_changes_of(Some(&base), Live::Same)
        );
    }

    #[test]
    fn a_holder_that_returns_with_an_old_copy_does_not_replace_the_newer_one() {
        let old = write(B, Some(&write(A, None, 5)), 6);
        assert_eq!(step(A, Some(&old), None, Silence::Recent), Step::Wait);
        assert_eq!(step(A, Some(&old), Some(&write(B, Some(&old), 7)), Silence::Nobody), Step::Take(B));
    }

    #[test]
    fn a_writer_that_is_restored_from_an_image_keeps_its_new_changes_beside() {
        let image = write(A, None, 5);
        let (later, again) = (write(A, Some(&write(A, Some(&image), 6)), 7), write(A, Some(&image), 8));
        assert!(later > again && later.lacks_changes_of(Some(&again), Live::Same));
    }

    #[test]
    fn a_server_without_the_endpoint_begins_no_generation() {
        let (own, peers) = (write(A, None, 5), BTreeMap::new());
        assert_eq!(Facts { holder: Some((A, 0)), ..facts(B, Some(&own), &peers) }.decide(), Step::Stray);
    }

    #[test]
    fn an_old_holder_publishes_the_changes_of_its_visitors_and_no_later_ones() {
        let (own, peers) = (write(A, None, 5), BTreeMap::new());
        let step = |origin| Facts { holder: Some((B, 0)), origin, ..facts(A, Some(&own), &peers) }.decide();
        assert!(matches!((step(Origin::Visitors), step(Origin::Stray)), (Step::Publish(_), Step::Stray)));
    }

    #[test]
    fn after_a_move_the_new_holder_keeps_its_changes_although_the_old_one_has_published_later() {
        let base = write(A, None, 5);
        let peers = [(A, write(A, Some(&base), 6))].into();
        let moved = Facts { was_current: true, holder: Some((B, 70)), ..facts(B, Some(&base), &peers) };
        let Step::Publish(next) = moved.decide() else { panic!("{:?}", moved.decide()) };
        assert!(next.generation == 70 && next.lacks_changes_of(peers.get(&A), Live::Same));
        assert_eq!(
            Facts { holder: Some((A, 60)), changed_ms: 900, ..moved }.decide(),
            Step::Wait,
            "the log is late"
        );
    }

    #[test]
    fn a_held_change_is_neither_published_nor_replaced_until_it_is_accepted() {
        let base = write(A, None, 5);
        let later = write(B, Some(&base), 6);
        let peers = [(B, later.clone())].into();
        let step = |brake, own| Facts { brake, was_current: true, ..facts(A, Some(own), &peers) }.decide();
        assert_eq!([step(Brake::Holds, &base), step(Brake::Holds, &later)], [Step::Follow(B), Step::Wait]);
        let Step::Publish(accepted) = step(Brake::Released, &base) else { panic!("it is not published") };
        let peers = [(A, accepted)].into();
        assert_eq!(Facts { was_current: true, ..facts(B, Some(&later), &peers) }.decide(), Step::Take(A));
    }

    fn facts<'a>(me: NodeId, own: Option<&'a Version>, peers: &'a BTreeMap<NodeId, Version>) -> Facts<'a> {
        Facts {
            me,
            unix_ms: 0,
            first: Some(A),
            holder: Some((me, 0)),
            own,
            live: Live::Changed,
            changed_ms: HOLDER_KNOWN_MS,
            brake: Brake::Off,
            origin: Origin::Visitors,
            was_current: false,
            peers,
            silence: Silence::Nobody,
        }
    }

    /// On a holder whose application has written.
    fn step(me: NodeId, own: Option<&Version>, on_b: Option<&Version>, silence: Silence) -> Step {
        Facts { silence, ..facts(me, own, &on_b.map(|version| (B, version.clone())).into_iter().collect()) }
            .decide()
    }

    fn write(me: NodeId, own: Option<&Version>, unix_ms: u64) -> Version {
        Facts { unix_ms, ..facts(me, own, &BTreeMap::new()) }.next()
    }
}
