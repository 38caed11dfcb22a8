//! Lists and hashes the files in a place. A file is read again only if the kernel says that it has changed.
//!
//! **Invariant.** Whatever a user puts into a home directory, the work is bounded, and exceeding a bound is itself a
//! finding.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use stead_proto::id::Digest;

use super::places::is_skipped;
use super::watcher::Watcher;
use crate::base::clock;
use crate::host::Root;

const DEPTH_MAX: usize = 6;
/// Timestamps advance in ticks, so a file that was hashed this soon after a change may change again unseen.
const SETTLED_AFTER_MS: u64 = 1_000;

pub(super) type Md5 = [u8; 16];

/// How much of one place is read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) entries_max: usize,
    pub(super) file_bytes_max: u64,
}

pub(super) const SYSTEM: Bounds = Bounds { entries_max: 4_000, file_bytes_max: 1 << 30 };
pub(super) const USER: Bounds = Bounds { entries_max: 64, file_bytes_max: 1 << 20 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) sha256: Digest,
    /// Only to compare with the checksums of Debian's packages. An attacker cannot choose those.
    pub(super) md5: Md5,
    pub(super) changed_unix_ms: u64,
}

/// A file, or a link to one.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) target: PathBuf,
    pub(super) content: Content,
}

/// Inode, size and the time of the last change of either the content or the inode, in nanoseconds.
pub(super) type Stamp = (u64, u64, i64, i64);

#[derive(Debug)]
pub(super) struct Files {
    pub(super) root: Root,
    pub(super) watcher: Watcher,
    hashed: BTreeMap<Stamp, Content>,
    /// Those of the scan before.
    earlier: BTreeMap<Stamp, Content>,
}

impl Files {
    pub(super) fn new(root: Root) -> Self {
        Self { root, watcher: Watcher::new(), hashed: BTreeMap::new(), earlier: BTreeMap::new() }
    }

    pub(super) fn begin_scan(&mut self) {
        self.watcher.begin_scan();
        self.earlier.append(&mut self.hashed);
    }

    /// Forgets the files that are gone.
    pub(super) fn end_scan(&mut self) {
        self.watcher.end_scan();
        self.earlier.clear();
    }

    /// Watches a file, and returns its start.
    pub(super) fn text(&mut self, path: impl AsRef<Path>, bounds: Bounds) -> String {
        self.watch(path.as_ref());
        self.root.text(self.root.resolve(path.as_ref()), bounds.file_bytes_max)
    }

    pub(super) fn watch(&mut self, path: &Path) {
        self.watcher.watch_name(&self.root.join(path));
        let target = self.root.join(self.root.resolve(path));
        if target != self.root.join(path) {
            self.watcher.watch_name(&target);
        }
        // A link to a device such as /dev/null would wake the checks all the time.
        if target.metadata().is_ok_and(|file| file.is_file() || file.is_dir()) {
            self.watcher.watch_content(&target);
        }
    }

    /// The files in a place. A link that leads to no file does nothing, and is left out.
    pub(super) fn list(&mut self, place: &Path, bounds: Bounds) -> Vec<Entry> {
        self.watch(place);
        let (mut entries, mut waiting, mut left) =
            (Vec::new(), vec![(place.to_owned(), 0)], bounds.entries_max);
        while let Some((path, depth)) = waiting.pop() {
            let Ok(own) = self.root.join(&path).symlink_metadata() else { continue };
            let target = if own.is_symlink() { self.root.resolve(&path) } else { path.clone() };
            let real = self.root.join(&target);
            let Ok(metadata) = (if own.is_symlink() { real.metadata() } else { Ok(own) }) else { continue };
            if metadata.is_file() {
                entries.push(Entry { content: self.content(&target, &metadata, bounds), path, target });
            } else if metadata.is_dir() {
                self.watcher.watch_content(&real);
                let names = real.read_dir().into_iter().flatten().flatten().take(left + 1);
                let inside: Vec<PathBuf> = names.map(|entry| path.join(entry.file_name())).collect();
                if inside.len() > left || (depth == DEPTH_MAX && !inside.is_empty()) {
                    return vec![unread(place, &metadata)];
                }
                left -= inside.len();
                waiting.extend(
                    inside.into_iter().filter(|path| !is_skipped(path)).map(|path| (path, depth + 1)),
                );
            }
        }
        entries
    }

    fn content(&mut self, path: &Path, metadata: &Metadata, bounds: Bounds) -> Content {
        let key = stamp(metadata);
        let known = self.earlier.remove(&key).or_else(|| self.hashed.get(&key).copied());
        let is_settled = clock::unix_ms().abs_diff(changed_unix_ms(metadata)) > SETTLED_AFTER_MS;
        let is_small = metadata.len() <= bounds.file_bytes_max;
        let Some(content) = known.or_else(|| is_small.then(|| self.hash(path, metadata)).flatten()) else {
            return unread(path, metadata).content;
        };
        if is_settled {
            self.hashed.insert(key, content);
        }
        content
    }

    fn hash(&self, path: &Path, metadata: &Metadata) -> Option<Content> {
        let mut file = self.root.open(path)?.take(metadata.len());
        let (mut sha256, mut md5, mut buffer) = (Sha256::new(), md5::Md5::new(), [0; 16_384]);
        while let Some(bytes) = file.read(&mut buffer).ok().and_then(|length| buffer.get(..length)) {
            if bytes.is_empty() {
                let changed_unix_ms = changed_unix_ms(metadata);
                return Some(Content {
                    sha256: sha256.finalize().into(),
                    md5: md5.finalize().into(),
                    changed_unix_ms,
                });
            }
            sha256.update(bytes);
            md5.update(bytes);
        }
        None
    }
}

pub(super) fn stamp(metadata: &Metadata) -> Stamp {
    (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec())
}

pub(super) fn changed_unix_ms(metadata: &Metadata) -> u64 {
    u64::try_from(metadata.ctime().saturating_mul(1_000) + metadata.ctime_nsec() / 1_000_000).unwrap_or(0)
}

/// Stands for what is too large or cannot be read. It changes whenever that is written to.
pub(super) fn unread(path: &Path, metadata: &Metadata) -> Entry {
    let sha256 =
        Sha256::digest(format!("{:?}", (metadata.len(), metadata.ctime(), metadata.ctime_nsec()))).into();
    let content = Content { sha256, md5: Md5::default(), changed_unix_ms: changed_unix_ms(metadata) };
    Entry { path: path.into(), target: path.into(), content }
}
