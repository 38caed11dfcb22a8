//! The steps that make one state of a directory from another. A plan is stored, so its format does not change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_proto::features::files::FilePath;

use super::manifest::{Block, Hash, Inode, Kind, Manifest, parent_of};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The innermost first, with whether it is a directory.
    pub(super) removed: Vec<(FilePath, bool)>,
    /// The outermost first: those that are new, or get other metadata or entries.
    pub(super) directories: BTreeMap<FilePath, Arc<Inode>>,
    pub(super) files: Vec<Replacement>,
    pub(super) top: Inode,
}

/// A new or changed inode that is no directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Replacement {
    pub(super) path: FilePath,
    pub(super) further_names: Vec<FilePath>,
    /// Without its blocks.
    pub(super) inode: Inode,
    /// A present file that becomes this one. Otherwise it is made anew.
    pub(super) base: Option<FilePath>,
    /// Those that must be written.
    pub(super) blocks: Vec<Block>,
    /// Whether it is put into a new directory before that gets its name. A stored plan has none of these.
    #[serde(skip)]
    pub(super) comes_with_directory: bool,
}

impl Plan {
    /// `may_change` tells whether a present file with so many names may be changed in place.
    pub(super) fn new(old: &Manifest, new: &Manifest, may_change: impl Fn(&FilePath, usize) -> bool) -> Self {
        let files = replacements(old, new, may_change);
        let mut removed = Vec::new();
        for path in old.entries.keys().rev() {
            let is_directory = old.has_directory(path.as_bytes());
            if !new.entries.contains_key(path) || is_directory != new.has_directory(path.as_bytes()) {
                removed.push((path.clone(), is_directory));
            }
        }
        let mut directories = BTreeMap::new();
        for (path, inode) in new.inodes().filter(|(_, inode)| inode.kind == Kind::Directory) {
            if old.inode(path.as_bytes()) != Some(inode) {
                directories.insert(path.clone(), inode.clone());
            }
        }
        directories.extend(
            new.excluded_directories.iter().map(|(path, inode)| (path.clone(), inode.clone().into())),
        );
        let touched = files.iter().flat_map(Replacement::names).chain(removed.iter().map(|(path, _)| path));
        let parents: BTreeSet<&[u8]> = touched.chain(directories.keys()).map(parent_of).collect();
        let mut parents: BTreeMap<FilePath, Arc<Inode>> = parents
            .into_iter()
            .filter(|parent| new.has_directory(parent))
            .filter_map(|parent| Some((parent.to_vec().try_into().ok()?, new.inode(parent)?.clone())))
            .collect();
        directories.append(&mut parents);
        Self { removed, directories, files, top: new.top.clone() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.directories.is_empty() && self.files.is_empty()
    }
}

impl Replacement {
    pub(super) fn names(&self) -> impl Iterator<Item = &FilePath> {
        [&self.path].into_iter().chain(&self.further_names)
    }

    pub(super) fn written(&self) -> impl Iterator<Item = Block> {
        self.blocks.iter().copied().filter(|(_, hash)| *hash != Hash::HOLE)
    }
}

fn replacements(
    old: &Manifest,
    new: &Manifest,
    may_change: impl Fn(&FilePath, usize) -> bool,
) -> Vec<Replacement> {
    let (old_links, new_links) = (old.hard_links(), new.hard_links());
    let differs = |path: &FilePath| {
        old.inode(path.as_bytes()) != new.inode(path.as_bytes()) || old_links.get(path) != new_links.get(path)
    };
    let mut free: BTreeMap<&FilePath, &Arc<Inode>> = old.files().filter(|(path, _)| differs(path)).collect();
    free.retain(|path, _| may_change(path, 1 + old_links.get(path).map_or(0, Vec::len)));

    let mut changed = Vec::new();
    for (path, inode) in new.inodes().filter(|(path, inode)| inode.kind != Kind::Directory && differs(path)) {
        let shares_block =
            |old: &&Arc<Inode>| old.blocks.iter().any(|(number, hash)| inode.block(*number) == Some(*hash));
        let base = if free.get(path).is_some_and(shares_block) { free.remove_entry(path) } else { None };
        changed.push((path, inode, base));
    }
    // A file that was moved still begins as before.
    let mut by_start = BTreeMap::<&Block, Vec<_>>::new();
    for (path, inode) in free.into_iter().rev() {
        if let Some(first) = inode.blocks.first() {
            by_start.entry(first).or_default().push((path, inode));
        }
    }
    let mut all = Vec::new();
    for (path, inode, base) in changed {
        let base = base.or_else(|| by_start.get_mut(inode.blocks.first()?)?.pop());
        all.push(Replacement {
            path: path.clone(),
            further_names: new_links.get(path).into_iter().flatten().copied().cloned().collect(),
            inode: Inode { blocks: Vec::new(), ..Inode::clone(inode) },
            base: base.map(|(path, _)| path.clone()),
            blocks: base.map_or_else(|| inode.blocks.clone(), |(_, old)| inode.blocks_since(old)),
            comes_with_directory: base.is_none()
                && !new_links.contains_key(path)
                && !old.has_directory(parent_of(path)),
        });
    }
    all
}
