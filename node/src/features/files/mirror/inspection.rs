//! What an operator should hear about the content of a mirror: new scripts, and links to directories that nothing copies.

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Weak};

use stead_proto::features::files::FilePath;
use stead_proto::features::files::spec::{FilesSpec, overlaps_system};
use stead_proto::site::Site;

use super::copy::LocalCopy;
use super::disk::as_path;
use super::manifest::{Kind, Manifest};
use super::scope::Scope;
use crate::features::files::scripts::Scripts;
use crate::features::files::tree::Tree;

/// Each server has these for itself, like the directories of the system.
const OF_SERVER: [&str; 4] = ["/tmp", "/var/tmp", "/var/cache", "/var/log"];

pub(super) struct Inspection<'a> {
    pub(super) scripts: Scripts<'a>,
    /// Each link to a directory outside, with the real path of that.
    links: Vec<(FilePath, PathBuf)>,
    of: Weak<Manifest>,
}

impl<'a> Inspection<'a> {
    pub(super) fn new(spec: &'a FilesSpec, home: &Path) -> Self {
        Self { scripts: Scripts::load(spec, home), links: Vec::new(), of: Weak::new() }
    }

    /// With `is_distrusted`, new scripts are set aside.
    pub(super) fn run(&mut self, copy: &LocalCopy, is_distrusted: bool) {
        let Some(present) = copy.present.as_ref().filter(|_| copy.usable_version().is_some()) else { return };
        let Ok(mut tree) = Tree::open(&copy.settings.path, copy.settings.intake) else { return };
        // The files of a mirror have any owners.
        tree.owner = (0, 0);
        let manifest = &present.manifest;
        // A snapshot of only the databases says nothing about scripts and links.
        let has_files = !matches!(present.scope, Scope::Only(_));
        if has_files && !std::mem::replace(&mut self.of, Arc::downgrade(manifest)).ptr_eq(&self.of) {
            let starts = manifest.files().filter_map(|(path, inode)| Some((path, inode.blocks.first()?)));
            self.scripts.update(&tree, starts.map(|(path, (_, hash))| (path, hash.0.as_slice())));
            self.links = links_to_outside(&copy.settings.path, manifest);
        }
        if is_distrusted {
            self.scripts.set_aside(&tree);
        }
    }

    /// The links whose targets are in no section of the site.
    pub(super) fn uncovered_links(&self, site: &Site) -> Vec<&FilePath> {
        let is_covered = |target: &Path| {
            let mut known = site.files.values().map(|spec| spec.path.as_str()).chain(OF_SERVER);
            known.any(|path| target.starts_with(path))
                || overlaps_system(&target.to_string_lossy())
                || site.is_in_release(target.as_os_str().as_bytes())
        };
        self.links.iter().filter(|(_, target)| !is_covered(target)).map(|(link, _)| link).collect()
    }
}

fn links_to_outside(top: &Path, manifest: &Manifest) -> Vec<(FilePath, PathBuf)> {
    let mut all = Vec::new();
    for (path, inode) in manifest.inodes() {
        let Kind::SymbolicLink(target) = &inode.kind else { continue };
        let steps_up = as_path(target).components().filter(|part| *part == Component::ParentDir).count();
        if (target.starts_with(b"/") || steps_up > path.parts().0.count())
            && let Ok(real) = top.join(as_path(path.as_bytes())).canonicalize()
            && real.is_dir()
        {
            all.push((path.clone(), real));
        }
    }
    all
}
