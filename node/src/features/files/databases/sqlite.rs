//! Reads a SQLite database from its files, and changes it by SQLite's own `sqlite3`.
//!
//! **Invariant.** Only a server that takes another's changes opens the database with SQLite. It does that as the application's user
//! and under SQLite's locks, so the application may keep it open. No session stays open: the last one to close folds the `-wal`
//! file back, and only then may an operator copy or replace the file.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use tokio::runtime::Runtime;

use super::patch::{self, HAS_LOG, Patch};
use super::shell::{self, Connection};
use super::snapshot::{Look, Snapshot, checked};
use super::tail::Tail;
use super::whole_copy::{self, Copied, Source};
use super::{locks, wal};
use crate::base::disk::{Stamp, ensure_room};
use crate::features::files::sandbox::{Purpose, User};
use crate::features::files::tree::Tree;

/// Damage to the file shows only in a whole copy. A database that changes gets one after so many times the length of the last.
const PAUSE_PER_COPY: u32 = 1_000;
const COPY_PAUSE_MIN: Duration = Duration::from_secs(60);
/// The number in the file's header that tells connections of a new schema.
const SCHEMA_VERSION_AT: usize = 40;
/// The last connection deletes the index, and closes it right afterwards.
const CLOSES_WITHIN: Duration = Duration::from_millis(300);

pub(super) struct Sqlite {
    tree: Arc<Tree>,
    name: String,
    /// From the last whole copy on, and with the time for the next.
    tail: Option<(Tail, Instant)>,
    /// The index that was there last.
    index: Option<File>,
}

impl Sqlite {
    pub(super) fn new(tree: Arc<Tree>, name: &str) -> Self {
        Self { tree, name: name.into(), tail: None, index: None }
    }

    /// `None` if it is missing or empty.
    pub(super) fn file(&self) -> io::Result<Option<File>> {
        Ok(self.open("", OFlags::RDONLY)?.filter(|file| file.metadata().is_ok_and(|found| found.len() > 0)))
    }

    /// Whether another program has deleted the log under the application, so that its commits are in no file.
    pub(super) fn has_lost_log(&mut self) -> bool {
        let is_lost = |index: &File| {
            index.metadata().is_ok_and(|index| index.nlink() == 0) && locks::is_in_use(index).unwrap_or(false)
        };
        if self.index.as_ref().is_some_and(is_lost) {
            std::thread::sleep(CLOSES_WITHIN);
            if self.index.as_ref().is_some_and(is_lost) {
                return true;
            }
        }
        self.index = self.open("-shm", OFlags::RDONLY).ok().flatten();
        false
    }

    /// Whether this server could take another's changes.
    pub(super) fn is_writable(&self) -> bool {
        self.about("").is_none_or(|file| self.tree.user_of(&file) == file.uid() || file.mode() & 0o022 != 0)
    }

    /// What was written since the last call or copy. `None` if that takes a whole copy.
    pub(super) fn changes(&mut self) -> Option<Patch> {
        let (tail, copy_at) = self.tail.take()?;
        let patch = tail.take().filter(|patch| patch.pages.is_empty() || Instant::now() < copy_at)?;
        self.tail = Some((tail, copy_at));
        Some(patch)
    }

    /// Makes the next look a whole copy.
    pub(super) fn forget(&mut self) {
        self.tail = None;
    }

    /// Copies the whole database to `target`.
    pub(super) fn look(&mut self, runtime: &Runtime, target: &str) -> io::Result<Look> {
        self.forget();
        let Some(file) = &self.file()? else { return Ok(Look::Missing) };
        let (begun, tail) = (Instant::now(), Tail::begin(self.tree.clone(), &self.name));
        ensure_room(file, checked(file.metadata()?.len())?)?;
        let copy = self.tree.create(target)?;
        let copied = Source { tree: &self.tree, name: &self.name }.copy_to(&copy, target)?;
        if copied == Copied::WithJournal {
            let sqlite3 = self.tree.command("sqlite3", Purpose::WriteDatabase)?;
            Connection::open(runtime, sqlite3, &shell::path(target))?.query("pragma schema_version")?;
        }
        // An attempt in vain may have left one.
        let _ = self.tree.unlink(&format!("{target}-journal"));
        whole_copy::trim(&copy)?;
        let copy = Snapshot::of(copy)?;
        if copied == Copied::AsIndexed {
            self.tail = Some((tail, begun + COPY_PAUSE_MIN.max(begun.elapsed() * PAUSE_PER_COPY)));
        }
        Ok(Look::Copied(copy))
    }

    /// Keeps the application from writing until the result is dropped.
    pub(super) fn lock<'a>(&self, runtime: &'a Runtime) -> io::Result<Connection<'a>> {
        let mut connection = self.connect(runtime)?;
        connection.query("begin immediate").map(|_| connection)
    }

    /// Replaces the content with that of a file beside it.
    pub(super) fn replace(&mut self, runtime: &Runtime, with: &str) -> io::Result<()> {
        self.forget();
        let source = self.tree.read_own(with).ok_or(io::ErrorKind::NotFound)?;
        self.tree.create_for_writers(&self.name)?;
        let mut connection = self.connect(runtime)?;
        if self.has_other_page_size_than(&source)? {
            // A write-ahead log fixes the size of the pages. The new content brings its own journal mode.
            connection.query("pragma journal_mode = delete").map_err(|error| {
                io::Error::other(format!("its pages have a new size, and it is open here. Restart the application on this server ({error})"))
            })?;
        }
        if self.user().id != self.tree.owner.0 {
            source.set_permissions(Permissions::from_mode(0o640))?;
        }
        let restored = connection.query(&format!(".restore {}\nselect 1", shell::unchanging(with)));
        source.set_permissions(Permissions::from_mode(0o600))?;
        restored.map(drop)
    }

    /// Commits a patch to a database that has a write-ahead log, and returns `false` for any other. Nothing may have been written
    /// since the state for which the patch was made.
    pub(super) fn apply(&self, mut lock: Connection<'_>, mut patch: Patch) -> io::Result<bool> {
        let edit = |ending| self.open(ending, OFlags::RDWR).ok().flatten();
        let (Some((tail, _)), Some(file), Some(log), Some(index), Some(first)) =
            (&self.tail, self.file()?, edit("-wal"), edit("-shm"), patch.pages.get_mut(&0))
        else {
            return Ok(false);
        };
        if !patch::has_log(&whole_copy::header(&file)?) {
            return Ok(false);
        }
        let schema: i32 = lock.query("pragma schema_version")?.parse().map_err(io::Error::other)?;
        let (versions_at, versions) = HAS_LOG;
        first.splice(versions_at..versions_at + 2, versions);
        first.splice(SCHEMA_VERSION_AT..SCHEMA_VERSION_AT + 4, schema.wrapping_add(1).to_be_bytes());
        let mut reader = tail.lock();
        wal::commit(&log, &index, &patch)?;
        lock.query("commit; pragma schema_version")?;
        reader.read();
        drop(reader);
        // Only a writer of SQLite's own begins a log again. The tail must see the file at rest before the log is emptied. If a
        // reader is in the way, the next patch does this.
        if lock.query(".timeout 0\npragma wal_checkpoint(passive)").is_ok() {
            std::thread::sleep(Stamp::SETTLES_AFTER);
            tail.lock().read();
            let _ = lock.query("pragma wal_checkpoint(truncate)");
        }
        Ok(true)
    }

    #[cfg(test)]
    pub(super) fn pause_tail(&self) -> impl Sized {
        self.tail.as_ref().map(|(tail, _)| tail.lock())
    }

    fn has_other_page_size_than(&self, other: &File) -> io::Result<bool> {
        let Some(file) = self.file()? else { return Ok(false) };
        Ok(patch::page_bytes(&whole_copy::header(&file)?) != patch::page_bytes(&whole_copy::header(other)?))
    }

    fn connect<'a>(&self, runtime: &'a Runtime) -> io::Result<Connection<'a>> {
        let is_in_use = match self.open("-shm", OFlags::RDONLY)? {
            Some(index) => locks::is_in_use(&index)?,
            None => false,
        };
        let user = self.user();
        let mut sqlite3 = self.tree.command_of(&user, "sqlite3", Purpose::WriteDatabase)?;
        if user.id == 0 {
            // SQLite before 3.31 follows links, and refuses this option.
            sqlite3.arg("-nofollow");
        }
        let mut connection = Connection::open(runtime, sqlite3, &shell::path(&self.name))?;
        if is_in_use {
            // A program that opens and closes its database as a plain file loses its lock on that. This session would then take
            // itself for the last one, and delete the log.
            connection.query(".dbconfig no_ckpt_on_close on\nselect 1")?;
        }
        Ok(connection)
    }

    /// The user who can open the log that is there, and whose log the application can open.
    fn user(&self) -> User {
        let (owner, directory_group) = self.tree.owner;
        let database = self.about("");
        let index = self.about("-shm");
        let group_of = |file: &Metadata| Some(file.gid()).filter(|group| *group != 0);
        let model = index.as_ref().or(database.as_ref());
        User {
            id: model.map_or(owner, |file| self.tree.user_of(file)),
            group: model.and_then(group_of).unwrap_or(directory_group),
            other_groups: database.iter().filter_map(group_of).chain([directory_group]).collect(),
        }
    }

    fn open(&self, ending: &str, access: OFlags) -> io::Result<Option<File>> {
        self.tree.open_as_application(&format!("{}{ending}", self.name), access)
    }

    fn about(&self, ending: &str) -> Option<Metadata> {
        self.tree.about_own(&format!("{}{ending}", self.name)).filter(Metadata::is_file)
    }
}
