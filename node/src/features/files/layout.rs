//! The subdirectories and symbolic links of a shared directory: its *layout*. This file decides, and touches no disk.
//!
//! Each path has a version, as a file has, so any server may make, change or remove one. But stead itself also makes directories, for
//! the files that arrive. If that counted as this server's change, it would flow back: with a wrong mode, or after the writer has
//! removed the directory. So a path that stead is about to change is *pending*. Whatever is found there is no change, and the path is
//! brought to its version until that has worked.
//!
//! A directory's time changes with each entry, on each server at another moment. It has no version, and follows the holder.
//!
//! **Invariant.** Only an empty directory is removed, and no link that is copied leads out of the shared directory.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::files::scripts::has_script_name;
use stead_proto::features::files::{Content, Entry, FilePath, Merge, RESERVED, directories_above};
use stead_proto::id::NodeId;
use stead_proto::limits::FILES_MAX;

use super::watcher::{Paths, at_or_below};

/// In an older mesh, only the holder's empty directories are copied.
pub(super) const SINCE: MeshVersion = MeshVersion(22);
/// Of the changes that one message has.
pub(super) const PAGE_BYTES: u64 = 512 * 1024;
const PLACES_MAX: usize = 2 * FILES_MAX;
const TARGET_BYTES_MAX: usize = 1_024;
/// Of an encoded item at most: without its path, target and authors, and for each author.
const ITEM_BYTES_MAX: usize = 32;
const AUTHOR_BYTES_MAX: usize = 18;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Shape {
    Directory { mode: u16 },
    Link { target: Vec<u8> },
}

/// What servers tell each other about a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Item {
    pub(super) version: Vec<(NodeId, u64)>,
    /// `None` if it was removed.
    pub(super) shape: Option<Shape>,
    /// That of a directory on the holder.
    pub(super) modified_unix_ms: Option<u64>,
}

/// What is on the disk at a path.
#[derive(Clone, Debug, Default)]
pub(super) struct Found {
    /// `None` also for a file, and for a link that is not copied.
    pub(super) shape: Option<Shape>,
    pub(super) modified_unix_ms: u64,
}

/// What a scan does about a directory or a link that is gone. Like a file, it may be part of a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removals {
    Wait,
    /// Pass on those that the last scan has found too.
    Confirmed,
    All,
}

/// The circumstances of a look at the disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observer {
    pub(super) me: NodeId,
    pub(super) is_holder: bool,
    pub(super) unix_ms: u64,
    pub(super) removals: Removals,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Layout {
    /// The id of the index that it belongs to.
    pub(super) index: u64,
    /// Whether a scan has looked at all paths.
    pub(super) has_begun: bool,
    places: BTreeMap<FilePath, Place>,
    pending: Paths,
    /// The directories that must get the holder's time.
    #[serde(skip)]
    untimed: Paths,
    /// The removals that wait.
    #[serde(skip)]
    vanished: Paths,
    #[serde(skip)]
    pub(super) is_stored: bool,
    /// Whether this server has made a version that is not stored.
    #[serde(skip)]
    pub(super) has_own_news: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Place {
    /// `None` for a directory that is only known here.
    item: Option<Item>,
    /// At the last look.
    shape: Option<Shape>,
    /// The index's sequence at the item's last change.
    sequence: u64,
}

impl Shape {
    pub(super) const fn is_directory(&self) -> bool {
        matches!(self, Self::Directory { .. })
    }

    /// Whether it may be at `path` on another server. `top` is the path of the shared directory.
    pub(super) fn is_copied(&self, top: &[u8], path: &FilePath) -> bool {
        match self {
            Self::Directory { .. } => true,
            // A web server would run the target, whatever its name is.
            Self::Link { target } => !has_script_name(path) && stays_inside(top, path, target),
        }
    }

    /// So that the rules for the versions of files apply.
    fn as_content(&self) -> Content {
        let (hash, mode) = match self {
            Self::Directory { mode } => ([0; 32], *mode),
            Self::Link { target } => (blake3::hash(target).into(), 0),
        };
        Content { hash, bytes: 0, mode, modified_unix_ms: 0 }
    }
}

impl Item {
    pub(super) fn entry(&self) -> Entry {
        Entry { version: self.version.clone(), content: self.shape.as_ref().map(Shape::as_content) }
    }
}

impl Layout {
    pub(super) fn last_sequence(&self) -> u64 {
        self.places.values().map(|place| place.sequence).max().unwrap_or_default()
    }

    /// Whether the other servers get a link at this path.
    pub(super) fn has_link(&self, path: &[u8]) -> bool {
        self.places.get(path).is_some_and(|place| matches!(place.shape, Some(Shape::Link { .. })))
    }

    /// The known paths that need another look after changes at or below `changed`, or anywhere.
    pub(super) fn doubtful(&self, changed: Option<&Paths>) -> Paths {
        let places = match changed {
            Some(changed) => Vec::from_iter(changed.iter().flat_map(|top| at_or_below(&self.places, top))),
            None => Vec::from_iter(&self.places),
        };
        let present = places.into_iter().filter(|(_, place)| place.shape.is_some()).map(|(path, _)| path);
        present.chain(&self.vanished).cloned().collect()
    }

    /// Takes note of what is at a path. `sequence` is that of the index, and grows if the peers must hear of it.
    pub(super) fn observe(&mut self, path: &FilePath, found: Found, observer: Observer, sequence: &mut u64) {
        let has_vanished_before = self.vanished.remove(path);
        if self.pending.contains(path) || (found.shape.is_none() && !self.places.contains_key(path)) {
            return;
        }
        let place = self.places.entry(path.clone()).or_default();
        let kind = |shape: &Option<Shape>| shape.as_ref().map(Shape::is_directory);
        let is_removal = place.shape.is_some() && kind(&place.shape) != kind(&found.shape);
        let must_wait = match observer.removals {
            Removals::Wait => true,
            Removals::Confirmed => !has_vanished_before,
            Removals::All => false,
        };
        if is_removal && must_wait {
            self.vanished.insert(path.clone());
            return;
        }

        let is_directory = kind(&found.shape) == Some(true);
        let has_changed = place.shape != found.shape;
        // The directories that a standby has at first may be stead's own, with other modes than the holder's.
        let is_inherited = is_directory && !self.has_begun && !observer.is_holder;
        let is_adopted = is_directory && observer.is_holder && place.item.is_none();
        let before = place.item.clone();
        if (has_changed && !is_inherited) || is_adopted {
            let content = found.shape.as_ref().map(Shape::as_content);
            let earlier = before.as_ref().map(Item::entry);
            if let Some(entry) = Entry::changed(earlier.as_ref(), content, observer.me, observer.unix_ms) {
                self.has_own_news = true;
                place.item =
                    Some(Item { version: entry.version, shape: found.shape.clone(), modified_unix_ms: None });
            }
        }
        if is_directory
            && observer.is_holder
            && let Some(item) = &mut place.item
        {
            item.modified_unix_ms = Some(found.modified_unix_ms);
        }
        place.shape = found.shape;

        if place.item != before {
            *sequence += 1;
            place.sequence = *sequence;
        }
        if has_changed || place.item != before {
            self.is_stored = false;
        }
    }

    /// Whether [`Self::merge`] would change the version of that path.
    pub(super) fn is_news(&self, path: &FilePath, item: &Item, unix_ms: u64) -> bool {
        let own = self.item(path).map(Item::entry);
        item.entry().merge(own.as_ref(), unix_ms) != Merge::Ignore
    }

    /// Takes a peer's item. Of two that conflict, the later one stays, and anything beats a removal.
    pub(super) fn merge(&mut self, path: &FilePath, item: Item, unix_ms: u64, sequence: &mut u64) {
        let own = self.item(path).cloned();
        let next = match item.entry().merge(own.as_ref().map(Item::entry).as_ref(), unix_ms) {
            Merge::Ignore => None,
            Merge::Repeat => own,
            Merge::Note(next) | Merge::Take(next) | Merge::TakeBeside(next) => {
                if own.as_ref().and_then(|own| own.shape.as_ref()) != item.shape.as_ref() {
                    self.pending.insert(path.clone());
                }
                let modified_unix_ms = own.and_then(|own| own.modified_unix_ms);
                Some(Item { version: next.version, shape: item.shape, modified_unix_ms })
            }
        };
        if next.is_some() {
            *sequence += 1;
            let place = self.places.entry(path.clone()).or_default();
            place.item = next;
            place.sequence = *sequence;
            self.is_stored = false;
        }
        if item.modified_unix_ms.is_some()
            && let Some(known) = self.places.get_mut(path).and_then(|place| place.item.as_mut())
        {
            known.modified_unix_ms = item.modified_unix_ms;
            self.untimed.insert(path.clone());
        }
    }

    /// Comes before stead adds, replaces or deletes anything at a path. That makes the directories above it, takes the place of a link
    /// or an empty directory, and changes the time of its parent.
    pub(super) fn prepare_for(&mut self, path: &FilePath) {
        if !self.has_begun {
            return;
        }
        if self.places.get(path).is_some_and(|place| place.shape.is_some()) {
            self.pending.insert(path.clone());
        }
        for above in directories_above(path.as_bytes()).rev() {
            let Ok(above) = FilePath::try_from(above.to_vec()) else { break };
            let shape = self.places.get(&above).and_then(|place| place.shape.as_ref());
            let exists = shape.is_some_and(Shape::is_directory);
            self.untimed.insert(above.clone());
            if exists {
                break;
            }
            self.pending.insert(above);
        }
    }

    /// The pending paths, each directory before what is in it.
    pub(super) fn pending(&self) -> Vec<FilePath> {
        self.pending.iter().cloned().collect()
    }

    /// `None` if no server has said what should be there.
    pub(super) fn item(&self, path: &FilePath) -> Option<&Item> {
        self.places.get(path)?.item.as_ref()
    }

    /// Follows each attempt to bring a pending path to its version. `shape` is what is there now.
    pub(super) fn settle(&mut self, path: &FilePath, shape: Option<Shape>) {
        let place = self.places.entry(path.clone()).or_default();
        let is_done = match (place.item.as_ref().map(|item| &item.shape), &shape) {
            // The mode may have lost bits on its arrival.
            (None, _) | (Some(Some(Shape::Directory { .. })), Some(Shape::Directory { .. })) => true,
            (Some(wanted), _) => *wanted == shape,
        };
        if is_done || place.shape != shape {
            self.is_stored = false;
        }
        place.shape = shape;
        if is_done {
            self.pending.remove(path);
            self.untimed.insert(path.clone());
        }
    }

    /// The directories that stead or the holder has changed since the last call, with the times that they should have.
    pub(super) fn take_times(&mut self) -> Vec<(FilePath, u64)> {
        let (waiting, due): (Paths, Paths) =
            std::mem::take(&mut self.untimed).into_iter().partition(|path| self.pending.contains(path));
        self.untimed = waiting;
        let with_time = |path: FilePath| {
            let unix_ms = self.item(&path)?.modified_unix_ms?;
            Some((path, unix_ms))
        };
        due.into_iter().filter_map(with_time).collect()
    }

    /// The removals that wait were a mistake, and will be undone.
    pub(super) fn reject_removals(&mut self) {
        self.pending.append(&mut self.vanished);
    }

    /// The first changes after `sequence`, and the sequence of the last of them if there are more.
    pub(super) fn changes(&self, sequence: u64) -> (Vec<(FilePath, Item)>, Option<u64>) {
        let mut later = Vec::from_iter(self.places.iter().filter(|(_, place)| place.sequence > sequence));
        later.sort_unstable_by_key(|(_, place)| place.sequence);
        let mut page = Vec::new();
        let mut page_bytes = 0;
        for (path, place) in later {
            let Some(item) = &place.item else { continue };
            page_bytes +=
                u64::try_from(path.as_bytes().len()).unwrap_or(PAGE_BYTES) + encoded_bytes_max(item);
            if page_bytes > PAGE_BYTES {
                return (page, Some(place.sequence - 1));
            }
            page.push((path.clone(), item.clone()));
        }
        (page, None)
    }

    /// Whether a peer may name this path. Removals are forgotten early if that makes room.
    pub(super) fn make_room_for(&mut self, path: &FilePath) -> bool {
        if self.places.len() >= PLACES_MAX {
            self.forget_removals(u64::MAX);
        }
        self.places.len() < PLACES_MAX || self.places.contains_key(path)
    }

    /// Forgets those that have expired at this time, or all if there are too many.
    pub(super) fn forget_removals(&mut self, unix_ms: u64) {
        let unix_ms = if self.places.len() >= PLACES_MAX { u64::MAX } else { unix_ms };
        self.places.retain(|path, place| {
            let is_remembered = place.item.as_ref().is_some_and(|item| !item.entry().is_expired(unix_ms));
            place.shape.is_some() || is_remembered || self.pending.contains(path)
        });
    }
}

/// `..` may only come first: after the name of another link, it could lead anywhere.
fn stays_inside(top: &[u8], link: &FilePath, target: &[u8]) -> bool {
    if target.is_empty() || target.len() > TARGET_BYTES_MAX || target.contains(&0) {
        return false;
    }
    let (relative, depth) = match target.strip_prefix(top).and_then(|rest| rest.strip_prefix(b"/")) {
        Some(rest) => (rest, 0),
        None if target.starts_with(b"/") => return false,
        None => (target, directories_above(link.as_bytes()).count()),
    };
    let parts =
        Vec::from_iter(relative.split(|byte| *byte == b'/').filter(|part| !matches!(*part, b"" | b".")));
    let climbs = parts.iter().take_while(|part| **part == b"..").count();
    let is_name = |part: &&[u8]| *part != b".." && !part.starts_with(RESERVED.as_bytes());
    climbs <= depth && parts.iter().skip(climbs).all(is_name)
}

fn encoded_bytes_max(item: &Item) -> u64 {
    let target_bytes = match &item.shape {
        Some(Shape::Link { target }) => target.len(),
        Some(Shape::Directory { .. }) | None => 0,
    };
    let bytes = ITEM_BYTES_MAX + target_bytes + AUTHOR_BYTES_MAX * item.version.len();
    bytes.try_into().unwrap_or(PAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_link_that_stays_inside_is_copied() {
        for (link, target, is_copied) in [
            ("latest", "2027/01/", true),
            ("a/b/link", "../../c", true),
            ("a/link", "./..", true),
            ("link", "/srv/up/a", true),
            ("a/link", "../../c", false),
            ("link", "other/..", false),
            ("link", "/etc/passwd", false),
            ("link", "/srv/uploads/a", false),
            ("a/link", "/srv/up/../secret", false),
            ("link", ".stead-shop.db.snapshot", false),
            ("link", "", false),
            ("shell.php", "picture.jpg", false),
        ] {
            let shape = Shape::Link { target: target.into() };
            assert_eq!(shape.is_copied(b"/srv/up", &path(link)), is_copied, "{link} -> {target}");
        }
    }

    #[test]
    fn each_page_fits_a_chunk_and_no_item_is_left_out() {
        let (mut layout, mut last) = (Layout::default(), 0);
        let item = Item {
            version: vec![(NodeId(u64::MAX), u64::MAX)],
            shape: Some(Shape::Link { target: vec![b'a'; TARGET_BYTES_MAX] }),
            modified_unix_ms: Some(u64::MAX),
        };
        for number in 0..2_000 {
            layout.merge(&path(&number.to_string()), item.clone(), 0, &mut last);
        }
        let (mut listed, mut next) = (0, Some(0));
        while let Some(sequence) = next {
            let page;
            (page, next) = layout.changes(sequence);
            stead_proto::codec::encode(&page, PAGE_BYTES.try_into().unwrap()).unwrap();
            listed += page.len();
        }
        assert_eq!(listed, 2_000);
    }

    fn path(text: &str) -> FilePath {
        Vec::from(text).try_into().unwrap()
    }
}
