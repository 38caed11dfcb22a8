//! Which paths belong to the release.
//!
//! **Invariant.** Nothing that stead itself copies or writes belongs to it: no shared directory's content, SQLite database,
//! configuration file or certificate.

use super::spec::ReleaseSpec;
use crate::site::Site;
use crate::site::values::is_within;
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

const UNITS: &str = "/etc/systemd/system";
/// What differs between servers that run the same code, and what lets somebody log in.
const ALWAYS_IGNORED: [&str; 7] = [".stead-*", ".ssh", ".git", "__pycache__", "*.log", "*.pid", "*.swp"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// Without the keys that say nothing about a listing.
    pub spec: ReleaseSpec,
    /// The paths of the spec, and the files of its units.
    trees: BTreeSet<String>,
    /// The directories of the site's data. They belong to it without their content, so that a new server gets them.
    data_directories: BTreeSet<String>,
    /// Those of them that are mirrors whose owners keep their numbers.
    numbered: BTreeSet<String>,
    ignored: BTreeSet<String>,
}

impl Site {
    #[must_use]
    pub fn is_in_release(&self, path: &[u8]) -> bool {
        Scope::of(self).is_some_and(|scope| scope.has(path))
    }
}

impl Scope {
    /// `None` if the site has no release.
    #[must_use]
    pub fn of(site: &Site) -> Option<Self> {
        let spec =
            ReleaseSpec { follow: None, rehearses: false, ..ReleaseSpec::clone(site.release.as_ref()?) };
        let (mut trees, mut ignored) = (spec.paths.clone(), spec.ignore.clone());
        for unit in &spec.units {
            let template = unit.split_once('@').zip(unit.rsplit_once('.'));
            let template = template.map(|((stem, _), (_, suffix))| format!("{stem}@.{suffix}"));
            for name in template.iter().chain([unit]) {
                trees.extend([format!("{UNITS}/{name}"), format!("{UNITS}/{name}.d")]);
            }
        }
        let (mut data_directories, mut numbered) = (BTreeSet::new(), BTreeSet::new());
        for files in site.files.values() {
            let (is_sqlite, directory) = (files.is_sqlite(), files.directory());
            data_directories.extend((!directory.is_empty()).then(|| directory.into()));
            if files.has_numbered_owners() {
                numbered.insert(directory.into());
            }
            ignored.insert(format!("{}{}", files.path, if is_sqlite { "*" } else { "" }));
        }
        // Such a directory is a link, and its versions lie beside it.
        for path in site.configuration.values().filter_map(|spec| spec.path.as_ref()) {
            let (parent, name) = path.rsplit_once('/').unwrap_or_default();
            ignored.extend([path.clone(), format!("{parent}/.{name}.stead-*")]);
        }
        ignored.extend(site.certificates.values().filter_map(|spec| spec.directory.clone()));
        ignored.extend(ALWAYS_IGNORED.map(String::from));
        Some(Self { spec, trees, data_directories, numbered, ignored })
    }

    /// Where a scan begins.
    pub fn tops(&self) -> impl Iterator<Item = &str> {
        let is_top = |path: &&String| !self.has_content_of(parent(path.as_bytes()));
        self.trees.union(&self.data_directories).filter(is_top).map(String::as_str)
    }

    /// The paths of the spec, and the files that its units may have.
    pub fn trees(&self) -> impl Iterator<Item = &str> {
        self.trees.iter().map(String::as_str)
    }

    /// What is left out of those, in the form of `ignore`.
    pub fn ignored(&self) -> impl Iterator<Item = &str> {
        self.ignored.iter().map(String::as_str)
    }

    #[must_use]
    pub fn has(&self, path: &[u8]) -> bool {
        self.has_content_of(path)
            || self.data_directories.iter().any(|directory| directory.as_bytes() == path)
    }

    /// Whether that which lies in this directory belongs to it too.
    #[must_use]
    pub fn has_content_of(&self, path: &[u8]) -> bool {
        self.trees.iter().any(|tree| is_within(path, tree)) && !self.ignores(path)
    }

    /// Whether its owner is listed as a number. With a name, the mirror and the release would each give it another owner.
    #[must_use]
    pub fn has_numbered_owner(&self, path: &[u8]) -> bool {
        self.numbered.iter().any(|directory| directory.as_bytes() == path)
    }

    /// Whether removing this directory would remove a path that the site names as data, or as ignored.
    #[must_use]
    pub fn shelters_data(&self, directory: &[u8]) -> bool {
        self.ignored.iter().any(|ignored| is_within(ignored.as_bytes(), directory))
    }

    /// Whether a sync may write this file, or this link that enables a unit.
    #[must_use]
    pub fn is_written_by_sync(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or_default();
        self.has(path.as_bytes()) || (is_within(path.as_bytes(), UNITS) && self.spec.units.contains(name))
    }

    pub(super) fn ignores(&self, path: &[u8]) -> bool {
        matches_any(&self.ignored, path)
    }
}

/// Whether a path or a directory above it fits one of these, which have the form of `ignore`.
pub(super) fn matches_any(patterns: &BTreeSet<String>, path: &[u8]) -> bool {
    ancestors(path).any(|path| {
        let (directory, name) = split(path);
        patterns.iter().any(|pattern| {
            let (place, wanted) = split(pattern.as_bytes());
            (!pattern.starts_with('/') || place == directory) && fits(name, wanted)
        })
    })
}

/// The path itself, and the directories above it without `/`.
pub(super) fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    core::iter::successors(Some(path), |path| Some(parent(path))).take_while(|path| !path.is_empty())
}

/// Empty for `/`.
pub(super) fn parent(path: &[u8]) -> &[u8] {
    split(path).0
}

/// Where a link leads, if no other link is on the way.
pub(super) fn target_of(link: &[u8], target: &[u8]) -> Vec<u8> {
    let mut path = if target.starts_with(b"/") { Vec::new() } else { parent(link).to_vec() };
    for part in target.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => path.truncate(parent(&path).len()),
            name => path.extend([b"/", name].concat()),
        }
    }
    path
}

fn split(path: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = path.rsplitn(2, |byte| *byte == b'/');
    let name = parts.next().unwrap_or_default();
    (parts.next().unwrap_or_default(), name)
}

fn fits(name: &[u8], pattern: &[u8]) -> bool {
    let mut parts = pattern.splitn(2, |byte| *byte == b'*');
    let rest = name.strip_prefix(parts.next().unwrap_or_default());
    rest.is_some_and(|rest| parts.next().map_or(rest.is_empty(), |end| rest.ends_with(end)))
}
