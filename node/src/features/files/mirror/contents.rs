//! Reads the blocks of changed files. Of a file that has only grown so far, such as a log, a pass reads just the end.
//!
//! **Invariant.** What was skipped is read after the pass, when the jobs run again. The snapshot counts only if that is as before.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;

use super::disk::{self, Key};
use super::manifest::{BLOCK_BYTES, Block, Inode, offset_of};
use super::spool::Spool;

/// Less is read in a millisecond. The files of the tests are small.
const SKIPPED_BYTES_MIN: u64 = if cfg!(test) { BLOCK_BYTES } else { 1 << 20 };
/// Each stays open until it is checked.
const UNCHECKED_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Contents {
    /// The files whose last change has only added to their end.
    growing: BTreeSet<Key>,
    unchecked: BTreeMap<Key, Skipped>,
}

/// The start of a file, as it should still be.
struct Skipped {
    file: File,
    bytes: u64,
    blocks: Vec<Block>,
}

impl Contents {
    /// The file has so many `bytes` now, and was `old` before. `spool` gets the blocks that have changed.
    pub(super) fn read(
        &mut self,
        (key, file): (Key, File),
        bytes: u64,
        old: &Inode,
        spool: Option<&Spool>,
    ) -> io::Result<Vec<Block>> {
        let start_bytes = old.bytes - old.bytes % BLOCK_BYTES;
        let old_start = before(start_bytes, &old.blocks);
        let skips = self.growing.remove(&key) && bytes >= old.bytes && self.unchecked.len() < UNCHECKED_MAX;
        let (from, mut blocks) = if skips { (start_bytes, old_start.to_vec()) } else { (0, Vec::new()) };
        disk::read_blocks(&file, from..bytes, |(number, hash), data| {
            if let Some(spool) = spool.filter(|_| old.block(number) != Some(hash)) {
                spool.add(hash, data);
            }
            blocks.push((number, hash));
        })?;

        let has_only_grown = bytes > old.bytes && before(start_bytes, &blocks) == old_start;
        if skips || (has_only_grown && start_bytes >= SKIPPED_BYTES_MIN) {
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
        self.unchecked.retain(|key, _| exists(key));
    }
}

fn before(offset: u64, blocks: &[Block]) -> &[Block] {
    blocks.split_at(blocks.partition_point(|(number, _)| offset_of(*number) < offset)).0
}
