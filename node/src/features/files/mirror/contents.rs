//! Reads the blocks of changed files. A pass reads just the end of a large file that has only grown so far, such as a log, or that
//! was only opened and closed, such as a SQLite database for each request.
//!
//! **Invariant.** What was skipped is read after the pass, when the jobs run again. The snapshot counts only if that is as before.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Metadata};
use std::io;

use super::disk::{self, Key, key_of};
use super::manifest::{BLOCK_BYTES, Block, Inode, offset_of};
use super::spool::Spool;
use crate::base::disk::Stamp;

/// Less is read in a millisecond. The files of the tests are small.
const SKIPPED_BYTES_MIN: u64 = if cfg!(test) { BLOCK_BYTES } else { 1 << 20 };
/// Each stays open until it is checked.
const UNCHECKED_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Contents {
    /// The files whose last change has only added to their end.
    growing: BTreeSet<Key>,
    /// Those of large files when they were last read.
    stamps: BTreeMap<Key, Stamp>,
    unchecked: BTreeMap<Key, Skipped>,
}

/// The start of a file, as it should still be.
struct Skipped {
    file: File,
    bytes: u64,
    blocks: Vec<Block>,
}

impl Contents {
    /// `stamp` is `None` if a change would not show in it. `spool` gets the blocks that have changed.
    pub(super) fn read(
        &mut self,
        file: File,
        found: &Metadata,
        stamp: Option<Stamp>,
        old: &Inode,
        spool: Option<&Spool>,
    ) -> io::Result<Vec<Block>> {
        let (key, bytes) = (key_of(found), found.len());
        let start_bytes = old.bytes - old.bytes % BLOCK_BYTES;
        let old_start = before(start_bytes, &old.blocks);
        let is_growing = self.growing.remove(&key) && bytes >= old.bytes;
        let is_untouched = self.stamps.remove(&key).is_some_and(|last| Some(last) == stamp);
        let skips = (is_growing || is_untouched) && self.unchecked.len() < UNCHECKED_MAX;
        let (from, mut blocks) = if skips { (start_bytes, old_start.to_vec()) } else { (0, Vec::new()) };
        disk::read_blocks(&file, from..bytes, |(number, hash), data| {
            if let Some(spool) = spool.filter(|_| old.block(number) != Some(hash)) {
                spool.add(hash, data);
            }
            blocks.push((number, hash));
        })?;

        self.stamps.extend(stamp.filter(|_| bytes >= SKIPPED_BYTES_MIN).map(|stamp| (key, stamp)));
        let has_only_grown = bytes > old.bytes && before(start_bytes, &blocks) == old_start;
        if is_growing || (has_only_grown && start_bytes >= SKIPPED_BYTES_MIN) {
            self.growing.insert(key);
        }
        if skips {
            self.unchecked.insert(key, Skipped { file, bytes: start_bytes, blocks: old_start.into() });
        } else {
            self.unchecked.remove(&key);
        }
        Ok(blocks)
    }

    /// Reads what was skipped. Returns the files that have changed there, or cannot be read.
    pub(super) fn check(&mut self) -> Vec<Key> {
        let mut changed = Vec::new();
        for (key, Skipped { file, bytes, blocks }) in std::mem::take(&mut self.unchecked) {
            let mut found = Vec::new();
            if disk::read_blocks(&file, 0..bytes, |block, _| found.push(block)).is_err() || found != blocks {
                self.growing.remove(&key);
                self.stamps.remove(&key);
                changed.push(key);
            }
        }
        changed
    }

    pub(super) fn is_checked(&self, key: &Key) -> bool {
        !self.unchecked.contains_key(key)
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&Key) -> bool) {
        self.growing.retain(&exists);
        self.stamps.retain(|key, _| exists(key));
        self.unchecked.retain(|key, _| exists(key));
    }
}

fn before(offset: u64, blocks: &[Block]) -> &[Block] {
    blocks.split_at(blocks.partition_point(|(number, _)| offset_of(*number) < offset)).0
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    /// As by a mapping of a program that is no job.
    #[test]
    fn a_change_that_leaves_the_stamp_is_skipped_at_first_and_found_by_the_check() {
        let (file, mut contents) = (tempfile::tempfile().unwrap(), Contents::default());
        file.write_all_at(b"end", 2 * BLOCK_BYTES).unwrap();
        let found = file.metadata().unwrap();
        let read = |contents: &mut Contents, old: &Inode| {
            contents.read(file.try_clone().unwrap(), &found, Some(Stamp::of(&found)), old, None).unwrap()
        };
        let old =
            Inode { bytes: found.len(), blocks: read(&mut contents, &Inode::default()), ..Inode::default() };

        file.write_all_at(b"start", 0).unwrap();

        assert_eq!(read(&mut contents, &old), old.blocks);
        assert_eq!(contents.check(), [key_of(&found)]);
        assert_eq!(read(&mut contents, &old).len(), 2);
    }
}
