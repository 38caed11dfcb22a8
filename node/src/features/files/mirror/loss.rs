//! Counts what a snapshot would take from a copy. `stead_proto::features::files::mirror` decides whether that is held.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_proto::features::files::FilePath;
use stead_proto::features::files::brake::is_lasting;
use stead_proto::features::files::mirror::{Amount, LOSSES_ADD_UP_FOR_MS, Loss, is_recent};

use super::manifest::{Block, Inode, Kind, Manifest};

/// The lasting files that the latest snapshots have taken. A slow deletion spreads over many.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LostFiles(BTreeMap<FilePath, LostFile>);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LostFile {
    bytes: u64,
    modified: (i64, i64),
    lost_unix_ms: u64,
}

/// The files of `old` whose content `new` has neither at their path nor at a new one.
pub(super) fn vanishing<'a>(old: &'a Manifest, new: &Manifest) -> Vec<(&'a FilePath, &'a Inode)> {
    let changed = new.files().filter(|(path, inode)| old.inode(path.as_bytes()) != Some(inode));
    let staying: BTreeSet<&[Block]> = changed.map(|(_, inode)| inode.blocks.as_slice()).collect();
    let mut all = Vec::new();
    for (path, inode) in old.files() {
        if new.inode(path.as_bytes()) != Some(inode) && !staying.contains(inode.blocks.as_slice()) {
            all.push((path, &**inode));
        }
    }
    all
}

impl LostFiles {
    /// The losses after a switch from `old` to `new`, or `None` if that looks like a mistake. The copy has been there since
    /// `shared_unix_ms`.
    pub(super) fn after(
        &self,
        old: &Manifest,
        new: &Manifest,
        shared_unix_ms: u64,
        now_unix_ms: u64,
    ) -> Option<Self> {
        let is_lasting = |inode: &Inode| is_lasting(inode.modified_unix_ms(), shared_unix_ms, now_unix_ms);
        let is_link = |path| new.inode(path).is_some_and(|inode| matches!(inode.kind, Kind::SymbolicLink(_)));
        let is_lost =
            |path: &FilePath, modified| new.inode(path.as_bytes()).is_none_or(|now| now.modified < modified);
        let (mut all, mut before) = (self.0.clone(), Amount::default());
        all.retain(|path, file| {
            now_unix_ms.abs_diff(file.lost_unix_ms) < LOSSES_ADD_UP_FOR_MS && is_lost(path, file.modified)
        });
        all.values().for_each(|file| before.add_file(file.bytes));

        let mut by_directory = BTreeMap::<&[u8], Loss>::new();
        for (path, inode) in vanishing(old, new) {
            // The application may still have the file, by way of that link.
            if path.directories().any(is_link) {
                return None;
            }
            if is_lost(path, inode.modified) && is_lasting(inode) {
                let file = LostFile {
                    bytes: inode.stored_bytes(),
                    modified: inode.modified,
                    lost_unix_ms: now_unix_ms,
                };
                all.insert(path.clone(), file);
                by_directory.extend(path.directories().map(|directory| (directory, Loss::default())));
            }
        }
        if by_directory.is_empty() {
            return Some(Self(all));
        }
        for (_, inode) in old.files().filter(|(_, inode)| is_lasting(inode)) {
            before.add_file(inode.stored_bytes());
        }
        for (path, file) in &all {
            for directory in path.directories() {
                by_directory.entry(directory).and_modify(|loss| loss.lost.add_file(file.bytes));
            }
        }
        for (path, inode) in new.files() {
            if is_recent(inode.modified_unix_ms(), shared_unix_ms, now_unix_ms) {
                for directory in path.directories() {
                    by_directory
                        .entry(directory)
                        .and_modify(|loss| loss.recent_bytes += inode.stored_bytes());
                }
            }
        }
        let is_suspect = by_directory.into_values().any(|loss| Loss { before, ..loss }.is_suspect());
        (!is_suspect).then_some(Self(all))
    }
}
