//! Which part of a mirror a snapshot has.
//!
//! One store can keep the holder from getting a snapshot of everything: by too many files, or by a large file that never rests. The
//! other stores should not suffer from that. But half of a store is worse than an old one, and stead cannot tell where an unknown
//! store ends. It can for SQLite. So a mirror is divided only into its SQLite databases, each with its logs, and all the rest.
//!
//! **Invariant.** Each of those parts is of one instant. A standby keeps its own state of a part that a snapshot lacks.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::ops::Bound;
use std::os::unix::ffi::OsStrExt as _;

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use stead_proto::features::files::FilePath;

use super::disk;
use super::manifest::{Entry, Manifest, parent_of};
use crate::base::no_follow::path_of;
use crate::features::files::SQLITE_MAGIC;
use crate::features::files::watcher::Paths;

/// SQLite keeps these beside a database.
const SUFFIXES: [&[u8]; 3] = [b"-wal", b"-shm", b"-journal"];
/// A database has whole pages of at least this size.
const PAGE_BYTES_MIN: u64 = 512;
const DATABASES_MAX: usize = 20_000;
const SEARCHED_MAX: usize = 5_000_000;

/// The paths are those of databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Scope {
    #[default]
    Whole,
    Without(Paths),
    Only(Paths),
}

impl Scope {
    pub(super) fn is_whole(&self) -> bool {
        *self == Self::Whole
    }

    /// Whether a snapshot tells if this path exists.
    pub(super) fn covers(&self, path: &[u8]) -> bool {
        let is_among =
            |databases: &Paths| databases.contains(path) || databases.contains(without_suffix(path));
        match self {
            Self::Whole => true,
            Self::Without(databases) => !is_among(databases),
            Self::Only(databases) => is_among(databases),
        }
    }

    /// Whether a scan looks at this path: also at the directories that lead to what it covers.
    pub(super) fn reads(&self, path: &[u8]) -> bool {
        let Self::Only(databases) = self else { return self.covers(path) };
        let start = [path, b"/"].concat();
        let next = databases.range::<[u8], _>((Bound::Included(start.as_slice()), Bound::Unbounded)).next();
        self.covers(path) || next.is_some_and(|database| database.as_bytes().starts_with(&start))
    }

    pub(super) fn without(&self, database: FilePath) -> Self {
        let mut scope = self.clone();
        match &mut scope {
            Self::Whole => scope = Self::Without([database].into()),
            Self::Without(databases) => drop(databases.insert(database)),
            Self::Only(databases) => drop(databases.remove(&database)),
        }
        scope
    }

    /// Adds to a peer's snapshot what that does not cover, as this server has it.
    pub(super) fn complete(&self, snapshot: &mut Manifest, own: &Manifest) {
        for (path, entry) in own.entries.iter().filter(|(path, _)| !self.covers(path.as_bytes())) {
            // A directory comes before its entries, and a file before its further names.
            let has_place = snapshot.has_directory(parent_of(path)) && !snapshot.entries.contains_key(path);
            let has_content = match entry {
                Entry::Inode(_) => true,
                Entry::HardLink(first) => snapshot.inode(first.as_bytes()) == own.inode(first.as_bytes()),
            };
            if has_place && has_content {
                snapshot.entries.insert(path.clone(), entry.clone());
            }
        }
    }
}

/// The SQLite database that this file is, or belongs to.
pub(super) fn database_of(top: &File, path: &FilePath) -> Option<FilePath> {
    let database =
        [without_suffix(path.as_bytes()), path.as_bytes()].into_iter().find(|path| is_database(top, path))?;
    database.to_vec().try_into().ok()
}

/// All SQLite databases of a directory. It keeps no list of the other files, so there may be very many.
pub(super) fn find_databases(top: &File, exclude: &Paths) -> Paths {
    let mut databases = Paths::new();
    let mut directories = vec![Vec::new()];
    let mut searched = 0;
    while let Some(inner) = directories.pop() {
        // What cannot be read is no reason to leave out the others.
        let Ok(Some(directory)) = disk::open(top, &inner, OFlags::DIRECTORY) else { continue };
        let slash: &[u8] = if inner.is_empty() { b"" } else { b"/" };
        for entry in fs::read_dir(path_of(&directory)).into_iter().flatten().flatten() {
            searched += 1;
            if searched > SEARCHED_MAX || databases.len() == DATABASES_MAX {
                return databases;
            }
            let path = FilePath::try_from([&inner, slash, entry.file_name().as_bytes()].concat());
            let Some(path) = path.ok().filter(|path| !exclude.contains(path)) else { continue };
            let Ok(found) = entry.metadata() else { continue };
            let has_whole_pages =
                found.is_file() && found.len() > 0 && found.len().is_multiple_of(PAGE_BYTES_MIN);
            if found.is_dir() {
                directories.push(path.as_bytes().into());
            } else if has_whole_pages && is_database(top, path.as_bytes()) {
                databases.insert(path);
            }
        }
    }
    databases
}

pub(super) fn is_database(top: &File, path: &[u8]) -> bool {
    let read_start = || {
        // Opening a pipe would wake its writer.
        if !disk::open_existing(top, path, OFlags::PATH)?.metadata()?.is_file() {
            return Ok(false);
        }
        let mut start = [0; SQLITE_MAGIC.len()];
        disk::open_existing(top, path, OFlags::RDONLY)?.read_exact(&mut start)?;
        io::Result::Ok(start == SQLITE_MAGIC)
    };
    read_start().unwrap_or(false)
}

fn without_suffix(path: &[u8]) -> &[u8] {
    SUFFIXES.iter().find_map(|suffix| path.strip_suffix(*suffix)).unwrap_or(path)
}
