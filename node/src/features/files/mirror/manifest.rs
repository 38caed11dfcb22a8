//! What is in a directory at one instant, without the files' contents. It is stored and sent, so its format does not change.
//!
//! **Invariant.** Equal directories have equal manifests, on any server.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use base64ct::{Base64UrlUnpadded, Encoding as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_proto::codec;
use stead_proto::features::files::FilePath;
use stead_proto::features::files::mirror::Amount;
use stead_proto::limits::FILES_MAX;

use crate::base::attributes::is_of_application;

/// What a change of a file costs at least.
pub(super) const BLOCK_BYTES: u64 = 64 << 10;
/// Enough for the blocks of 500 GB.
pub(super) const ENCODED_BYTES_MAX: usize = 256 << 20;
/// A standby copes with so many times the entries that the holder copies. So one that has outgrown the limit as the holder can follow.
pub(super) const STANDBY_FACTOR: usize = 2;
/// Setuid and setgid.
pub(super) const PRIVILEGED_BITS: u32 = 0o6000;

/// The first bytes of BLAKE3. Visitors choose contents, so it must resist collisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Hash(#[serde(with = "serde_bytes")] pub(super) [u8; 20]);

/// Its number in the file, from 0.
pub(super) type Block = (u32, Hash);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) top: Inode,
    pub(super) entries: BTreeMap<FilePath, Entry>,
    /// Those that `exclude` names. A server that lacks one gets it empty.
    pub(super) excluded_directories: BTreeMap<FilePath, Inode>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Entry {
    /// At the first of its names.
    Inode(Arc<Inode>),
    HardLink(FilePath),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Inode {
    pub(super) kind: Kind,
    pub(super) mode: u32,
    pub(super) user: u32,
    pub(super) group: u32,
    /// Unix seconds and nanoseconds.
    pub(super) modified: (i64, i64),
    pub(super) attributes: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(super) bytes: u64,
    /// In order, without those that have only zeros.
    pub(super) blocks: Vec<Block>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    #[default]
    Directory,
    File,
    SymbolicLink(Vec<u8>),
    Pipe,
    Socket,
}

/// What makes one manifest from another.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Difference {
    /// Only the entries that differ, and of each file only the blocks that do.
    changed: Manifest,
    removed: Vec<FilePath>,
}

impl Hash {
    /// In a list of changes: a block that has only zeros now.
    pub(super) const HOLE: Self = Self([0; 20]);

    pub(super) fn of(data: &[u8]) -> Self {
        Self(*blake3::hash(data).as_bytes().first_chunk().expect("BLAKE3 has 32 bytes"))
    }

    pub(super) fn file_name(self) -> String {
        Base64UrlUnpadded::encode_string(&self.0)
    }
}

impl Manifest {
    /// `None` at a further name of a file.
    pub(super) fn inode(&self, path: &[u8]) -> Option<&Arc<Inode>> {
        self.entries.get(path)?.inode()
    }

    pub(super) fn inodes(&self) -> impl Iterator<Item = (&FilePath, &Arc<Inode>)> {
        self.entries.iter().filter_map(|(path, entry)| Some((path, entry.inode()?)))
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (&FilePath, &Arc<Inode>)> {
        self.inodes().filter(|(_, inode)| inode.kind == Kind::File)
    }

    pub(super) fn has_directory(&self, path: &[u8]) -> bool {
        path.is_empty() || self.inode(path).is_some_and(|inode| inode.kind == Kind::Directory)
    }

    /// The further names of each inode that has any, by its first.
    pub(super) fn hard_links(&self) -> BTreeMap<&FilePath, Vec<&FilePath>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (path, entry) in &self.entries {
            if let Entry::HardLink(first) = entry {
                all.entry(first).or_default().push(path);
            }
        }
        all
    }

    /// Each entry counts as a file.
    pub(super) fn amount(&self) -> Amount {
        let mut amount = Amount::default();
        for entry in self.entries.values() {
            amount.add_file(entry.inode().map_or(0, |inode| inode.stored_bytes()));
        }
        amount
    }

    /// Without the time of the top directory, which stead's own files there change.
    pub(super) fn digest(&self) -> io::Result<Hash> {
        Ok(Hash::of(&encode(&(Inode { modified: (0, 0), ..self.top.clone() }, &self.entries))?))
    }

    /// Whether a scan could have made it. Nothing else is taken from a peer.
    pub(super) fn is_valid(&self) -> bool {
        let is_valid_entry = |(path, entry): (&FilePath, &Entry)| {
            self.has_directory(parent_of(path))
                && match entry {
                    Entry::Inode(inode) => inode.is_valid(),
                    Entry::HardLink(first) => {
                        first < path
                            && self.inode(first.as_bytes()).is_some_and(|inode| inode.kind != Kind::Directory)
                    }
                }
        };
        let mut directories = self.excluded_directories.values().chain([&self.top]);
        self.entries.len() <= STANDBY_FACTOR * FILES_MAX
            && self.entries.iter().all(is_valid_entry)
            && directories.all(|inode| inode.kind == Kind::Directory && inode.is_valid())
    }

    pub(super) fn since(&self, old: &Self) -> Difference {
        let mut entries = BTreeMap::new();
        for (path, entry) in self.entries.iter().filter(|(path, entry)| old.entries.get(*path) != Some(entry))
        {
            let mut entry = entry.clone();
            if let (Entry::Inode(inode), Some(before)) = (&mut entry, old.inode(path.as_bytes())) {
                Arc::make_mut(inode).blocks = inode.blocks_since(before);
            }
            entries.insert(path.clone(), entry);
        }
        Difference {
            changed: Self {
                top: self.top.clone(),
                entries,
                excluded_directories: self.excluded_directories.clone(),
            },
            removed: old.entries.keys().filter(|path| !self.entries.contains_key(*path)).cloned().collect(),
        }
    }

    pub(super) fn advance(&mut self, Difference { changed, removed }: Difference) {
        (self.top, self.excluded_directories) = (changed.top, changed.excluded_directories);
        for path in removed {
            self.entries.remove(&path);
        }
        for (path, mut entry) in changed.entries {
            if let (Entry::Inode(inode), Some(before)) = (&mut entry, self.inode(path.as_bytes())) {
                let mut blocks: BTreeMap<u32, Hash> = before.blocks.iter().copied().collect();
                blocks.extend(inode.blocks.iter().copied());
                Arc::make_mut(inode).blocks =
                    blocks.into_iter().filter(|(_, hash)| *hash != Hash::HOLE).collect();
            }
            self.entries.insert(path, entry);
        }
    }
}

impl Entry {
    pub(super) const fn inode(&self) -> Option<&Arc<Inode>> {
        match self {
            Self::Inode(inode) => Some(inode),
            Self::HardLink(_) => None,
        }
    }
}

impl Inode {
    pub(super) fn block(&self, number: u32) -> Option<Hash> {
        let at = self.blocks.binary_search_by_key(&number, |(number, _)| *number).ok()?;
        self.blocks.get(at).map(|(_, hash)| *hash)
    }

    pub(super) fn block_bytes(&self, number: u32) -> u64 {
        self.bytes.saturating_sub(offset_of(number)).min(BLOCK_BYTES)
    }

    /// Without its holes.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.blocks.iter().map(|(number, _)| self.block_bytes(*number)).sum()
    }

    pub(super) fn modified_unix_ms(&self) -> u64 {
        let (seconds, nanoseconds) = self.modified;
        seconds.saturating_mul(1_000).saturating_add(nanoseconds / 1_000_000).try_into().unwrap_or(0)
    }

    /// The blocks that differ from those of `old`, with [`Hash::HOLE`] for each that is gone.
    pub(super) fn blocks_since(&self, old: &Self) -> Vec<Block> {
        let written = self.blocks.iter().filter(|(number, hash)| old.block(*number) != Some(*hash));
        let gone = old.blocks.iter().filter(|(number, _)| self.block(*number).is_none());
        written.copied().chain(gone.map(|(number, _)| (*number, Hash::HOLE))).collect()
    }

    fn is_valid(&self) -> bool {
        let bits = if self.kind == Kind::Directory { 0o7777 } else { 0o7777 & !PRIVILEGED_BITS };
        self.mode & !bits == 0
            && (0..1_000_000_000).contains(&self.modified.1)
            && ![self.user, self.group].contains(&u32::MAX)
            && self.attributes.keys().all(|name| is_of_application(name))
            && (self.kind == Kind::File || self.bytes == 0)
            && self.blocks.is_sorted_by(|(first, _), (second, _)| first < second)
            && self.blocks.iter().all(|(number, hash)| self.block_bytes(*number) > 0 && *hash != Hash::HOLE)
    }
}

pub(super) fn offset_of(block: u32) -> u64 {
    u64::from(block) * BLOCK_BYTES
}

/// Empty for the top directory.
pub(super) fn parent_of(path: &FilePath) -> &[u8] {
    path.as_bytes().rsplitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default()
}

pub(super) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    codec::encode(value, ENCODED_BYTES_MAX).map_err(|_| io::Error::other("it has more than about 500 GB"))
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    codec::decode(bytes, ENCODED_BYTES_MAX).ok()
}
