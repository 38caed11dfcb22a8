//! What this server knows of each file in a directory.
//!
//! **Invariant.** A lost or outdated index loses no file. At worst, a deleted file returns or a conflict appears.

use std::collections::BTreeMap;
use std::fs::{self};
use std::io::{self};
use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_proto::codec;
use stead_proto::features::files::{Content, Entry, FilePath};

use super::messages::CHUNK_BYTES;
use crate::base::disk::Stamp;
use crate::base::replace;

const PAGE_ENTRIES_MAX: usize = 5_000;
/// Of an encoded entry at most: without its path and authors, and for each author.
const ENTRY_BYTES_MAX: [usize; 2] = [64, 18];
pub(super) const STORED_BYTES_MAX: usize = 512 << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Index {
    /// Random, and also in the directory. If they differ, a missing file is not a deleted one.
    pub(super) id: u64,
    /// That of the last change.
    pub(super) sequence: u64,
    pub(super) files: BTreeMap<FilePath, Known>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Known {
    pub(super) entry: Entry,
    /// Of the file that has this content. `None` if it must be read again.
    pub(super) stamp: Option<Stamp>,
    sequence: u64,
}

impl Index {
    pub(super) fn load(path: &Path) -> Option<Self> {
        codec::decode(&fs::read(path).ok()?, STORED_BYTES_MAX).ok()
    }

    pub(super) fn store(&self, path: &Path) -> io::Result<()> {
        let bytes = codec::encode(self, STORED_BYTES_MAX).map_err(io::Error::other)?;
        replace::file(path, replace::PRIVATE, bytes.as_slice())
    }

    /// The peers will hear of it.
    pub(super) fn put(&mut self, path: &FilePath, entry: Entry, stamp: Option<Stamp>) {
        self.sequence += 1;
        self.files.insert(path.clone(), Known { entry, stamp, sequence: self.sequence });
    }

    pub(super) fn hash_of(&self, path: &FilePath) -> Option<[u8; 32]> {
        Some(self.files.get(path)?.entry.content?.hash)
    }

    /// Keeps only so many of the latest deletions.
    pub(super) fn forget_deletions(&mut self, keep: usize) {
        let deleted = self.files.values().filter(|known| known.entry.content.is_none());
        let mut sequences = Vec::from_iter(deleted.map(|known| known.sequence));
        sequences.sort_unstable();
        let first = sequences.get(sequences.len().saturating_sub(keep)).copied().unwrap_or(u64::MAX);
        self.files.retain(|_, known| known.entry.content.is_some() || known.sequence >= first);
    }

    /// The first changes after `sequence`, and the sequence that they reach.
    pub(super) fn changes(&self, sequence: u64) -> (Vec<(FilePath, Entry)>, u64) {
        if sequence >= self.sequence {
            return (Vec::new(), self.sequence);
        }
        let mut later = Vec::from_iter(self.files.iter().filter(|(_, known)| known.sequence > sequence));
        if later.len() > PAGE_ENTRIES_MAX {
            later.select_nth_unstable_by_key(PAGE_ENTRIES_MAX, |(_, known)| known.sequence);
            later.truncate(PAGE_ENTRIES_MAX + 1);
        }
        later.sort_unstable_by_key(|(_, known)| known.sequence);
        let [entry_bytes, author_bytes] = ENTRY_BYTES_MAX;
        let left = later.iter().take(PAGE_ENTRIES_MAX).scan(CHUNK_BYTES, |left_bytes, (path, known)| {
            let bytes = path.as_bytes().len() + entry_bytes + author_bytes * known.entry.version.len();
            *left_bytes = left_bytes.checked_sub(bytes.try_into().ok()?)?;
            Some(((*path).clone(), known.entry.clone()))
        });
        let page = Vec::from_iter(left);
        let reached = later.get(page.len()).map_or(self.sequence, |(_, known)| known.sequence - 1);
        (page, reached)
    }

    /// Of the files that exist.
    pub(super) fn contents(&self) -> impl Iterator<Item = (&FilePath, &Content)> {
        self.files.iter().filter_map(|(path, known)| Some((path, known.entry.content.as_ref()?)))
    }
}
