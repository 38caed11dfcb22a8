//! What this server knows of each file in a directory.
//!
//! **Invariant.** A lost or outdated index loses no file. At worst, a deleted file returns or a conflict appears.

use std::collections::BTreeMap;
use std::fs::{self};
use std::io::{self};
use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_proto::codec;
use stead_proto::features::files::{Entry, FilePath};

use crate::base::disk::Stamp;
use crate::base::replace;

/// Entries of the greatest size fill most of a frame.
const PAGE_ENTRIES_MAX: usize = 250;
const STORED_BYTES_MAX: usize = 512 << 20;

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
        later.sort_unstable_by_key(|(_, known)| known.sequence);
        let reached = later.get(PAGE_ENTRIES_MAX).map_or(self.sequence, |(_, known)| known.sequence - 1);
        later.truncate(PAGE_ENTRIES_MAX);
        (later.into_iter().map(|(path, known)| (path.clone(), known.entry.clone())).collect(), reached)
    }
}
