//! Keeps one snapshot readable while the directory changes.
//!
//! A backup may read for an hour, and neither the application nor a standby can stand still for so long. A manifest names each
//! block by its hash, so a block that has changed is always noticed. What remains is to save those blocks in time:
//!
//! - A standby knows what its next switch replaces, and saves just that.
//! - The holder does not know what its application will overwrite. It saves the newest files beforehand, and reads the others in
//!   place. If one of those changes after all, that backup fails, and the next pin saves everything.
//!
//! **Invariant.** A pin gives the blocks of its snapshot, or an error. It leaves no file behind, also after a power cut.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rustix::fs::{Mode, OFlags};
use stead_proto::features::files::FilePath;
use stead_proto::limits::DAY_MS;

use super::disk;
use super::manifest::{BLOCK_BYTES, Block, Hash, Manifest};
use super::members::order_of;
use super::snapshot::Snapshot;
use crate::base::clock;
use crate::base::disk::ensure_room;
use crate::features::files::tree::length;

/// So much is saved without any room on the disk. The files of the tests are small.
const MEMORY_BYTES_MAX: u64 = if cfg!(test) { 4 * BLOCK_BYTES } else { 64 << 20 };
/// The holder saves the files of the last day, and older ones up to this size in all.
const NEWEST_BYTES: u64 = if cfg!(test) { 1 } else { 1 << 30 };
/// A pin stops so long before the disk counts as full.
const MARGIN_BYTES: u64 = 256 << 20;

/// Which files the holder saves before a backup reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reserve {
    #[default]
    Newest,
    Everything,
}

pub(super) struct Pin {
    pub(super) snapshot: Snapshot,
    saved: Mutex<Saved>,
}

/// Blocks by their hash.
pub(super) struct Saved {
    /// Where `file` is made.
    home: PathBuf,
    in_memory: BTreeMap<Hash, Vec<u8>>,
    memory_bytes: u64,
    /// It has no name.
    file: Option<File>,
    offsets: BTreeMap<Hash, u64>,
    file_bytes: u64,
    /// The backup needs nothing of the paths before this one any more.
    reads_at: Option<FilePath>,
}

impl Pin {
    pub(super) fn new(snapshot: Snapshot, home: &Path) -> Self {
        Self { snapshot, saved: Mutex::new(Saved::new(home)) }
    }

    pub(super) fn saved_block(&self, hash: Hash, bytes: u64) -> Option<Vec<u8>> {
        self.lock().get(hash, bytes)
    }

    /// Takes what was saved beforehand.
    pub(super) fn keep(&self, saved: Saved) {
        *self.lock() = saved;
    }

    /// Tells that the backup has come to this path.
    pub(super) fn advance_to(&self, path: &FilePath) {
        self.lock().reads_at = Some(path.clone());
    }

    /// Comes before a standby's directory changes from `old` to `new`. A current copy matters more than one backup, so a lack of
    /// room does not stop the switch.
    pub(super) fn save_replaced(&self, old: &Manifest, new: &Manifest) {
        let reads_at = self.lock().reads_at.clone();
        for (path, inode) in self.snapshot.manifest.files() {
            let next = new.inode(path.as_bytes());
            let is_read = reads_at.as_ref().is_some_and(|at| order_of(path, at).is_lt());
            if is_read || next == old.inode(path.as_bytes()) {
                continue;
            }
            for &(number, hash) in &inode.blocks {
                let stays = next.is_some_and(|next| next.block(number) == Some(hash));
                if stays || self.lock().has(hash) {
                    continue;
                }
                let bytes = inode.block_bytes(number);
                let Some(data) = disk::read_block(&self.snapshot.top, path.as_bytes(), (number, hash), bytes)
                else {
                    continue;
                };
                if self.lock().add(hash, data).is_err() {
                    return;
                }
            }
        }
    }

    /// Frees the disk. The backup goes on with what the directory still has.
    pub(super) fn give_up_room(&self) {
        let mut saved = self.lock();
        saved.file = None;
        saved.offsets.clear();
        saved.file_bytes = 0;
    }

    fn lock(&self) -> MutexGuard<'_, Saved> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Saved {
    pub(super) fn new(home: &Path) -> Self {
        Self {
            home: home.into(),
            in_memory: BTreeMap::new(),
            memory_bytes: 0,
            file: None,
            offsets: BTreeMap::new(),
            file_bytes: 0,
            reads_at: None,
        }
    }

    /// Saves files of the holder's snapshot, the newest first, as far as there is room. Returns `false` if one has changed already.
    /// A later snapshot then needs only the blocks that differ.
    pub(super) fn reserve(
        &mut self,
        snapshot: &Snapshot,
        reserve: Reserve,
        read: impl Fn(&FilePath, Block, u64) -> Option<Vec<u8>>,
    ) -> bool {
        let mut files = Vec::from_iter(snapshot.manifest.files());
        files.sort_by_key(|(_, inode)| Reverse(inode.modified));
        let yesterday_unix_ms = clock::unix_ms().saturating_sub(DAY_MS);
        let mut total_bytes = 0;
        let mut has_all = true;
        for (path, inode) in files {
            total_bytes += inode.stored_bytes();
            let is_among_newest =
                total_bytes <= NEWEST_BYTES || inode.modified_unix_ms() >= yesterday_unix_ms;
            if reserve == Reserve::Newest && !is_among_newest {
                break;
            }
            for &(number, hash) in &inode.blocks {
                if self.has(hash) {
                    continue;
                }
                let Some(data) = read(path, (number, hash), inode.block_bytes(number)) else {
                    has_all = false;
                    continue;
                };
                if self.add(hash, data).is_err() {
                    return has_all;
                }
            }
        }
        has_all
    }

    fn has(&self, hash: Hash) -> bool {
        self.in_memory.contains_key(&hash) || self.offsets.contains_key(&hash)
    }

    fn get(&self, hash: Hash, bytes: u64) -> Option<Vec<u8>> {
        if let Some(data) = self.in_memory.get(&hash) {
            return Some(data.clone());
        }
        let offset = *self.offsets.get(&hash)?;
        let mut data = vec![0; bytes.try_into().ok()?];
        self.file.as_ref()?.read_exact_at(&mut data, offset).ok()?;
        (Hash::of(&data) == hash).then_some(data)
    }

    fn add(&mut self, hash: Hash, data: Vec<u8>) -> io::Result<()> {
        let bytes = length(&data);
        if self.memory_bytes + bytes <= MEMORY_BYTES_MAX {
            self.memory_bytes += bytes;
            self.in_memory.insert(hash, data);
            return Ok(());
        }
        let file = match self.file.take() {
            Some(file) => file,
            None => nameless_file(&self.home)?,
        };
        let file = self.file.insert(file);
        ensure_room(file, MARGIN_BYTES)?;
        file.write_all_at(&data, self.file_bytes)?;
        self.offsets.insert(hash, self.file_bytes);
        self.file_bytes += bytes;
        Ok(())
    }
}

/// The pins that backups still read.
#[derive(Default)]
pub(super) struct Pins(Vec<Weak<Pin>>);

impl Pins {
    pub(super) fn add(&mut self, pin: &Arc<Pin>) {
        self.0.retain(|pin| pin.strong_count() > 0);
        self.0.push(Arc::downgrade(pin));
    }

    pub(super) fn all(&self) -> Vec<Arc<Pin>> {
        self.0.iter().filter_map(Weak::upgrade).collect()
    }
}

fn nameless_file(directory: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    Ok(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)?.into())
}
