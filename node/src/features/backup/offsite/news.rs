//! What makes a new set due: new snapshots, or a new release.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use stead_proto::id::{Digest, Name};

/// The backups of one round follow each other within this time, and so do the steps of a deployment.
const SETTLES_AFTER: Duration = Duration::from_secs(20);
/// Code that keeps changing must not keep the backups running.
const RELEASES_APART_MIN: Duration = Duration::from_secs(120);

/// What a set is made of. That of the last one is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ingredients {
    /// The ID of each backup's newest snapshot.
    pub(super) snapshots: BTreeMap<Name, String>,
    /// That of the holder's release. `None` while that server does not report one.
    pub(super) fingerprint: Option<Digest>,
    pub(super) site_version: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
    None,
    /// The release is new. It may have migrated the data, so new dumps should come first.
    Release,
    /// All is there for a new set.
    Set,
}

pub(super) struct Watch {
    seen: Ingredients,
    snapshots_since: Instant,
    release_since: Instant,
    /// When new dumps were last asked for, and whether a set has followed.
    asked_at: Option<Instant>,
    awaits_set: bool,
}

impl Ingredients {
    fn has_other_release_than(&self, other: &Self) -> bool {
        self.site_version != other.site_version
            || (self.fingerprint.is_some() && self.fingerprint != other.fingerprint)
    }
}

impl Watch {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            seen: Ingredients::default(),
            snapshots_since: now,
            release_since: now,
            asked_at: None,
            awaits_set: false,
        }
    }

    /// Whether the snapshots have rested for long enough to be those of one round.
    pub(super) fn has_round_ended(&self, now: Instant) -> bool {
        now.duration_since(self.snapshots_since) >= SETTLES_AFTER
    }

    /// Compares the `present` ingredients with those of the `last` set.
    pub(super) fn look(&mut self, present: &Ingredients, last: &Ingredients, now: Instant) -> News {
        if present.snapshots != self.seen.snapshots {
            self.snapshots_since = now;
        }
        if present.has_other_release_than(&self.seen) {
            self.release_since = now;
        }
        self.seen = present.clone();
        if present.snapshots != last.snapshots {
            return News::Set;
        }
        if !present.has_other_release_than(last) {
            return News::None;
        }
        let since_asking = self.asked_at.map_or(Duration::MAX, |at| now.duration_since(at));
        if self.awaits_set {
            // If the dumps have failed, the release goes with the older ones.
            return if since_asking >= SETTLES_AFTER { News::Set } else { News::None };
        }
        if now.duration_since(self.release_since) < SETTLES_AFTER || since_asking < RELEASES_APART_MIN {
            return News::None;
        }
        self.asked_at = Some(now);
        self.awaits_set = true;
        News::Release
    }

    pub(super) const fn note_set(&mut self) {
        self.awaits_set = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_release_asks_for_dumps_once_it_rests_and_makes_a_set_even_without_them() {
        let start = Instant::now();
        let last = Ingredients { fingerprint: Some([1; 32]), ..Ingredients::default() };
        let deployed = Ingredients { fingerprint: Some([2; 32]), ..last.clone() };
        let mut watch = Watch::new(start);
        let mut look = |present, second| watch.look(present, &last, start + Duration::from_secs(second));

        assert_eq!(look(&last, 100), News::None);
        assert_eq!(look(&deployed, 101), News::None);
        assert_eq!(look(&deployed, 121), News::Release);
        assert_eq!(look(&deployed, 122), News::None);
        assert_eq!(look(&deployed, 141), News::Set);
    }

    #[test]
    fn a_holder_that_reports_no_release_makes_no_set_and_a_new_snapshot_does() {
        let start = Instant::now();
        let later = start + Duration::from_secs(900);
        let last = Ingredients { fingerprint: Some([1; 32]), ..Ingredients::default() };
        let mut present = Ingredients::default();
        let mut watch = Watch::new(start);
        assert_eq!(watch.look(&present, &last, later), News::None);

        present.snapshots.insert("main".parse().unwrap(), "4f2a91c0".into());
        assert_eq!(watch.look(&present, &last, later), News::Set);
        assert!(!watch.has_round_ended(later));
    }
}
