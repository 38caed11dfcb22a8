//! Counts what a snapshot would take from a copy. `stead_proto::features::files::mirror` decides whether that is held.

use std::collections::BTreeSet;

use stead_proto::features::files::FilePath;
use stead_proto::features::files::brake::is_lasting;
use stead_proto::features::files::mirror::{Loss, is_recent};

use super::manifest::{Block, Inode, Kind, Manifest};
use crate::features::files::watcher::directories_above;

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

/// The copy has been there since `shared_unix_ms`.
pub(super) fn is_suspect(old: &Manifest, new: &Manifest, shared_unix_ms: u64, now_unix_ms: u64) -> bool {
    let is_lasting = |inode: &Inode| is_lasting(inode.modified_unix_ms(), shared_unix_ms, now_unix_ms);
    let is_link = |path| new.inode(path).is_some_and(|inode| matches!(inode.kind, Kind::SymbolicLink(_)));
    let (mut loss, mut around) = (Loss::default(), None::<Vec<&[u8]>>);
    for (path, inode) in vanishing(old, new) {
        let above: Vec<&[u8]> = directories_above(path.as_bytes()).collect();
        // The application may still have the file, by way of that link.
        if above.iter().any(|directory| is_link(directory)) {
            return true;
        }
        let is_lost = new.inode(path.as_bytes()).is_none_or(|now| now.modified < inode.modified);
        if is_lost && is_lasting(inode) {
            loss.lost.add_file(inode.stored_bytes());
            around.get_or_insert_with(|| above.clone()).retain(|directory| above.contains(directory));
        }
    }
    let Some(around) = around else { return false };
    for (_, inode) in old.files().filter(|(_, inode)| is_lasting(inode)) {
        loss.before.add_file(inode.stored_bytes());
    }
    let start = around.last().map(|innermost| [*innermost, b"/"].concat()).unwrap_or_default();
    for (path, inode) in new.files() {
        if path.as_bytes().starts_with(&start)
            && is_recent(inode.modified_unix_ms(), shared_unix_ms, now_unix_ms)
        {
            loss.recent_bytes += inode.stored_bytes();
        }
    }
    loss.is_suspect()
}
