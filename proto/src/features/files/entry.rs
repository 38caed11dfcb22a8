//! One version of a file, and what a server does when it learns of another.

use crate::id::NodeId;
use crate::limits::DAY_MS;
use alloc::{collections::BTreeMap, vec::Vec};
use serde::{Deserialize, Serialize};

/// A server that is away for longer brings back the files that were deleted meanwhile.
const DELETION_KEPT_MS: u64 = 60 * DAY_MS;
/// Servers that have ever changed one file.
const AUTHORS_MAX: usize = 64;
/// A server signs a *touch*, which changes only a file's time, with this bit in its number. So a version tells touches from writes.
const TOUCH: u64 = 1 << 63;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The last change by each server, as its Unix time in milliseconds. Unlike a counter, that does not repeat after
    /// a crash.
    pub version: Vec<(NodeId, u64)>,
    /// `None` if the file is deleted.
    pub content: Option<Content>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// SHA-256.
    pub hash: [u8; 32],
    pub bytes: u64,
    /// The permission bits.
    pub mode: u16,
    /// Applications expire sessions and caches by it, so it alone is a change too.
    pub modified_unix_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merge {
    Ignore,
    /// The own version wins a conflict. The peer must hear of it again, even if it has before.
    Repeat,
    /// Only the index changes.
    Note(Entry),
    /// The file is fetched or deleted.
    Take(Entry),
    /// The same after the own file has been renamed, because it loses a conflict.
    TakeBeside(Entry),
}

impl Entry {
    /// The entry after this server has found `content` on its disk. `None` if nothing has changed.
    #[must_use]
    pub fn changed(
        before: Option<&Self>,
        content: Option<Content>,
        me: NodeId,
        now_unix_ms: u64,
    ) -> Option<Self> {
        let earlier = before.and_then(|before| before.content);
        if content == earlier {
            return None;
        }
        let is_touch = content.map(Content::identity) == earlier.map(Content::identity);
        let author = if is_touch { NodeId(me.0 | TOUCH) } else { me };
        let at = before.map_or(0, |before| before.of(author)).saturating_add(1).max(now_unix_ms);
        Some(Self { version: Vec::from([(author, at)]), content }.after(before))
    }

    /// What to do about this entry of a peer.
    #[must_use]
    pub fn merge(&self, own: Option<&Self>, now_unix_ms: u64) -> Merge {
        let next = self.after(own);
        let Some(own) = own else {
            return match self.content {
                Some(_) => Merge::Take(next),
                None if self.is_expired(now_unix_ms) => Merge::Ignore,
                None => Merge::Note(next),
            };
        };
        match (own.includes(self), self.includes(own)) {
            (true, _) if self.identity() == own.identity() => Merge::Ignore,
            (true, false) => Merge::Ignore,
            _ if self.content == own.content => Merge::Note(next),
            (false, true) => Merge::Take(next),
            _ => self.settle_conflict(own, next),
        }
    }

    /// Whether a peer's entry may be merged. One from the future would win every conflict.
    #[must_use]
    pub fn is_plausible(&self, now_unix_ms: u64) -> bool {
        (1..=AUTHORS_MAX).contains(&self.version.len()) && self.latest() <= now_unix_ms.saturating_add(DAY_MS)
    }

    /// The server that has made the last change, if this entry is to be believed.
    #[must_use]
    pub fn author(&self) -> Option<NodeId> {
        self.version.iter().max_by_key(|(_, at)| *at).map(|(node, _)| NodeId(node.0 & !TOUCH))
    }

    /// Whether it is a deletion that may be forgotten.
    #[must_use]
    pub fn is_expired(&self, now_unix_ms: u64) -> bool {
        self.content.is_none() && now_unix_ms.saturating_sub(self.latest()) > DELETION_KEPT_MS
    }

    /// Neither version includes the other. A file that is in use beats its deletion, a write beats a touch, and the later of two
    /// changes of one kind wins.
    fn settle_conflict(&self, own: &Self, next: Self) -> Merge {
        let (its, ours) = match (self.content, own.content) {
            (Some(its), Some(ours)) => (its, ours),
            (Some(_), None) => return Merge::Take(next),
            (None, _) => return Merge::Repeat,
        };
        if its.identity() == ours.identity() {
            if ours.modified_unix_ms >= its.modified_unix_ms {
                return Merge::Note(Self { content: own.content, ..next });
            }
            return Merge::Take(next);
        }
        match (own.includes_writes(self), self.includes_writes(own)) {
            (true, false) => Merge::Repeat,
            (false, true) => Merge::Take(next),
            _ if (own.latest(), ours.identity()) > (self.latest(), its.identity()) => Merge::Repeat,
            _ if its.hash == ours.hash => Merge::Take(next),
            _ => Merge::TakeBeside(next),
        }
    }

    /// Its content, in a version that also includes `other`. The authors of long ago give way if there are too many.
    fn after(&self, other: Option<&Self>) -> Self {
        let mut all =
            Vec::from_iter(self.version.iter().chain(other.iter().flat_map(|entry| &entry.version)).copied());
        all.sort_unstable();
        let mut version = Vec::from_iter(BTreeMap::from_iter(all));
        version.sort_by_key(|(_, at)| u64::MAX - at);
        version.truncate(AUTHORS_MAX);
        Self { version, content: self.content }
    }

    fn includes(&self, other: &Self) -> bool {
        other.version.iter().all(|(node, at)| self.of(*node) >= *at)
    }

    fn includes_writes(&self, other: &Self) -> bool {
        let mut writes = other.version.iter().filter(|(node, _)| node.0 & TOUCH == 0);
        writes.all(|(node, at)| self.of(*node) >= *at)
    }

    fn of(&self, node: NodeId) -> u64 {
        self.version.iter().filter(|(by, _)| *by == node).map(|(_, at)| *at).max().unwrap_or_default()
    }

    fn latest(&self) -> u64 {
        self.version.iter().map(|(_, at)| *at).max().unwrap_or_default()
    }

    fn identity(&self) -> Option<([u8; 32], u16)> {
        self.content.map(Content::identity)
    }
}

impl Content {
    /// All but its time.
    #[must_use]
    pub const fn identity(self) -> ([u8; 32], u16) {
        (self.hash, self.mode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_version_replaces_an_earlier_one_whatever_the_clocks_say() {
        let first = change(None, 1, Some(1), 900);
        let second = change(Some(&first), 2, Some(2), 5);
        assert_eq!(second.merge(Some(&first), 0), Merge::Take(second.clone()));
        assert_eq!(first.merge(Some(&second), 0), Merge::Ignore);
    }

    #[test]
    fn both_sides_of_a_conflict_agree_and_a_change_beats_a_later_deletion() {
        let base = change(None, 1, Some(1), 10);
        let [a, b, deleted] = [(1, Some(2), 20), (2, Some(3), 30), (3, None, 40)]
            .map(|(by, byte, at)| change(Some(&base), by, byte, at));
        assert!(matches!(
            (a.merge(Some(&b), 0), b.merge(Some(&a), 0)),
            (Merge::Repeat, Merge::TakeBeside(_))
        ));
        assert!(matches!(
            (deleted.merge(Some(&a), 0), a.merge(Some(&deleted), 0)),
            (Merge::Repeat, Merge::Take(_))
        ));
    }

    #[test]
    fn of_two_equal_files_the_later_time_stays() {
        let (early, late) = (change(None, 1, Some(2), 20), change(None, 2, Some(2), 50));
        let (Merge::Note(noted), Merge::Take(taken)) =
            (early.merge(Some(&late), 0), late.merge(Some(&early), 0))
        else {
            panic!("the two servers disagree");
        };
        assert_eq!(noted, taken);
        assert_eq!(taken.content, late.content);
    }

    #[test]
    fn a_touch_beats_a_later_deletion_and_gives_way_to_an_earlier_write() {
        let base = change(None, 1, Some(1), 10);
        let written = change(Some(&base), 2, Some(2), 20);
        let touched = change(Some(&base), 1, Some(1), 30);
        let deleted = change(Some(&base), 2, None, 40);

        assert_eq!(touched.author(), Some(NodeId(1)));
        assert_eq!(deleted.merge(Some(&touched), 0), Merge::Repeat);
        assert!(matches!(touched.merge(Some(&deleted), 0), Merge::Take(_)));
        assert_eq!(touched.merge(Some(&written), 0), Merge::Repeat);
        assert!(matches!(written.merge(Some(&touched), 0), Merge::Take(_)));
    }

    #[test]
    fn a_version_from_the_future_is_refused_and_an_old_deletion_is_forgotten() {
        let deleted = change(Some(&change(None, 1, Some(1), 1)), 1, None, 2 * DAY_MS);
        assert!(!deleted.is_plausible(0) && deleted.is_plausible(DAY_MS));
        assert_eq!(deleted.merge(None, 99 * DAY_MS), Merge::Ignore);
    }

    fn change(before: Option<&Entry>, by: u64, byte: Option<u8>, at: u64) -> Entry {
        let content =
            byte.map(|byte| Content { hash: [byte; 32], bytes: 1, mode: 0o644, modified_unix_ms: at });
        Entry::changed(before, content, NodeId(by), at).unwrap()
    }
}
