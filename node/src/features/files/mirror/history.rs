//! Earlier states of a mirror: their manifests, and those of their blocks that the directory no longer has.
//!
//! **Invariant.** Times are those of this server's clock. A block is checked when it is read, so a state comes back whole or not at all.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use stead_proto::features::files::history::{KEEP_EVERY_MS, STATES_MAX, surplus};

use super::disk;
use super::manifest::{self, Hash, Manifest};
use crate::base::disk::{ensure_room, free_bytes};
use crate::base::{clock, replace};
use crate::features::files::trash::make_directory;
use crate::features::files::tree::length;

#[derive(Clone)]
pub(super) struct History {
    states: PathBuf,
    blocks: PathBuf,
    /// The time and the blocks of the latest state. All other blocks of earlier ones are kept already.
    latest: Option<(u64, BTreeSet<Hash>)>,
}

impl History {
    pub(super) fn new(home: &Path) -> Self {
        Self { states: home.join("states"), blocks: home.join("blocks"), latest: None }
    }

    /// When each state began, the oldest first.
    pub(super) fn times(&self) -> Vec<u64> {
        let entries = fs::read_dir(&self.states).into_iter().flatten().flatten();
        let times: BTreeSet<u64> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        times.into_iter().collect()
    }

    pub(super) fn state(&self, unix_ms: u64) -> Option<Manifest> {
        manifest::decode(&fs::read(self.states.join(unix_ms.to_string())).ok()?)
    }

    pub(super) fn block(&self, hash: Hash) -> Option<Vec<u8>> {
        fs::read(self.blocks.join(hash.file_name())).ok().filter(|data| Hash::of(data) == hash)
    }

    pub(super) fn is_due(&self) -> bool {
        self.times().last().is_none_or(|latest| clock::unix_ms().abs_diff(*latest) >= KEEP_EVERY_MS)
    }

    /// `present` is what the directory has had since that time.
    pub(super) fn add(&self, present: &Manifest, since_unix_ms: u64) -> io::Result<()> {
        let unix_ms = since_unix_ms.max(self.times().last().map_or(0, |latest| latest + 1));
        let encoded = manifest::encode(present)?;
        make_directory(&self.states)?;
        ensure_room(&File::open(&self.states)?, length(&encoded))?;
        replace::private_file(&self.states.join(unix_ms.to_string()), encoded.as_slice())
    }

    /// Deletes the older half of the states, or the last one. Returns whether there was any.
    pub(super) fn give_up_oldest(&mut self) -> io::Result<bool> {
        let times = self.times();
        for time in times.iter().take(times.len().div_ceil(2)) {
            fs::remove_file(self.states.join(time.to_string()))?;
        }
        self.delete_unused_blocks()?;
        self.latest = None;
        Ok(!times.is_empty())
    }

    /// Comes before the directory changes from `old` to `new`.
    pub(super) fn keep_blocks(&mut self, top: &File, old: &Manifest, new: &Manifest) -> io::Result<()> {
        let Some(&time) = self.times().last() else { return Ok(()) };
        let latest = self
            .latest
            .take()
            .filter(|(known, _)| *known == time)
            .unwrap_or_else(|| (time, self.blocks_of(time)));
        let (_, wanted) = self.latest.insert(latest);
        let changed = new.files().filter(|(path, inode)| old.inode(path.as_bytes()) != Some(inode));
        let staying: BTreeSet<&Hash> =
            changed.flat_map(|(_, inode)| &inode.blocks).map(|(_, hash)| hash).collect();
        make_directory(&self.blocks)?;
        let (directory, wanted_before) = (File::open(&self.blocks)?, wanted.len());
        for (path, inode) in old.files().filter(|(path, inode)| new.inode(path.as_bytes()) != Some(inode)) {
            for &(number, hash) in inode.blocks.iter().filter(|(_, hash)| !staying.contains(hash)) {
                if wanted.contains(&hash)
                    && let Some(data) =
                        disk::read_block(top, path.as_bytes(), (number, hash), inode.block_bytes(number))
                {
                    ensure_room(&directory, inode.block_bytes(number))?;
                    fs::write(self.blocks.join(hash.file_name()), data)?;
                    wanted.remove(&hash);
                }
            }
        }
        if wanted.len() < wanted_before {
            rustix::fs::syncfs(directory)?;
        }
        Ok(())
    }

    /// Deletes states until the rest are few enough, and take at most a quarter of the free room. The latest stays.
    pub(super) fn thin_out(&self) -> io::Result<()> {
        let mut room = STATES_MAX;
        loop {
            let before = self.times().len();
            while let Some(time) = surplus(&self.times(), room, clock::unix_ms()) {
                fs::remove_file(self.states.join(time.to_string()))?;
            }
            let left = self.times().len();
            if left < before {
                self.delete_unused_blocks()?;
            }
            let files = [&self.states, &self.blocks].into_iter().flat_map(fs::read_dir).flatten().flatten();
            let used_bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
            if left <= 1 || free_bytes(&self.states).is_none_or(|free| used_bytes <= free / 3) {
                return Ok(());
            }
            room = left * 3 / 4;
        }
    }

    fn delete_unused_blocks(&self) -> io::Result<()> {
        let files = fs::read_dir(&self.blocks).into_iter().flatten().flatten();
        let mut unused: BTreeSet<String> =
            files.filter_map(|file| file.file_name().into_string().ok()).collect();
        for hash in self.times().into_iter().flat_map(|time| self.blocks_of(time)) {
            unused.remove(&hash.file_name());
        }
        unused.iter().try_for_each(|name| fs::remove_file(self.blocks.join(name)))
    }

    fn blocks_of(&self, unix_ms: u64) -> BTreeSet<Hash> {
        let state = self.state(unix_ms).unwrap_or_default();
        state.files().flat_map(|(_, inode)| &inode.blocks).map(|(_, hash)| *hash).collect()
    }
}
