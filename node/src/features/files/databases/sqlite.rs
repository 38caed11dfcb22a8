//! Reads and replaces a SQLite database, by SQLite's own `sqlite3` with the rights of the directory's owner.
//!
//! **Invariant.** The database is copied and changed only under SQLite's own locks, so the
//! application may keep it open. No session stays open: the last one to close folds the `-wal` file back, and only then may
//! an operator copy or replace the file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::features::files::FilePath;
use stead_proto::features::files::brake::Contents;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::patch::Patch;
use super::snapshot::{Look, Snapshot, checked};
use super::tail::Tail;
use super::wal;
use crate::base::disk::{Stamp, ensure_room};
use crate::features::database::Session;
use crate::features::files::tree::Tree;

/// For copying the largest database on a slow disk.
const ANSWER_WITHIN: Duration = Duration::from_secs(300);
/// Damage to the file shows only in a whole copy. A database that changes gets one after so many times the length of the last.
const PAUSE_PER_COPY: u32 = 1_000;
const COPY_PAUSE_MIN: Duration = Duration::from_secs(60);
/// The versions in the file's header if it has a write-ahead log, and the number that tells connections of a new schema.
const HAS_LOG: (usize, [u8; 2]) = (18, [2, 2]);
const SCHEMA_VERSION_AT: usize = 40;
/// Tables whose names need no escaping. A name is text from the application, or from another server.
const TABLES: &str =
    "select name from sqlite_master where type = 'table' and rootpage > 0 and name not glob 'sqlite_*'
  and name not glob '*[^A-Za-z0-9_ .-]*' limit 10000";

pub(super) struct Sqlite {
    tree: Arc<Tree>,
    directory: String,
    name: String,
    /// From the last whole copy on, and with the time for the next.
    tail: Option<(Tail, Instant)>,
}

/// How much of a snapshot is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    Rows,
    /// Also every page and index, which takes many times as long.
    Integrity,
}

/// A session that closes cleanly when it is dropped.
pub(super) struct Connection<'a> {
    runtime: &'a Runtime,
    session: Option<Session>,
}

impl Sqlite {
    pub(super) fn new(tree: Arc<Tree>, directory: &str, name: &str) -> Self {
        Self { tree, directory: directory.into(), name: name.into(), tail: None }
    }

    /// `None` if it is missing or empty.
    pub(super) fn file(&self) -> io::Result<Option<File>> {
        let path = FilePath::try_from(self.name.clone().into_bytes()).map_err(io::Error::other)?;
        Ok(self.tree.read(&path)?.filter(|file| file.metadata().is_ok_and(|found| found.len() > 0)))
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
        // Without a transaction, each commit of the application would make the copy begin again. The pragma begins it
        // without reading the schema, which a newer SQLite may have written.
        self.connect(runtime)?
            .query(&format!("begin; pragma schema_version;\n.backup --async {target}\ncommit"))?;
        let copy = Snapshot::of(copy)?;
        self.tail = Some((tail, begun + COPY_PAUSE_MIN.max(begun.elapsed() * PAUSE_PER_COPY)));
        Ok(Look::Copied(copy))
    }

    /// What this `sqlite3` cannot read, such as an index with a collation of the application, is left out.
    pub(super) fn examine(&self, runtime: &Runtime, snapshot: &str, depth: Depth) -> io::Result<Contents> {
        let mut contents = Contents::default();
        let mut ask = |sql: &str| {
            let file = format!("file:{snapshot}?immutable=1");
            match self.start(runtime, &file)?.query(sql) {
                Err(error) if error.kind() == io::ErrorKind::Other => {
                    contents.is_damaged |= error.to_string().contains("disk image is malformed");
                    Ok(None)
                }
                answer => answer.map(Some),
            }
        };
        let tables = ask(TABLES)?.unwrap_or_default();
        let count = |table| format!("select count(*) from \"{table}\" not indexed;\n");
        let counts = ask(&(tables.lines().map(count).collect::<String>() + "select 0"))?.unwrap_or_default();
        let check = |pragma| format!("pragma ignore_check_constraints = on; pragma {pragma}(20)");
        let mut findings = None;
        for pragma in ["integrity_check", "quick_check"].into_iter().filter(|_| depth == Depth::Integrity) {
            findings = findings.map_or_else(|| ask(&check(pragma)), |found| Ok(Some(found)))?;
        }
        // Values that break a column's rules are the application's own business.
        contents.is_damaged |=
            findings.unwrap_or_default().lines().any(|line| line != "ok" && !line.contains(" value in "));
        contents.rows = tables
            .lines()
            .map(String::from)
            .zip(counts.lines().filter_map(|rows| rows.parse().ok()))
            .collect();
        Ok(contents)
    }

    /// Keeps the application from writing until the result is dropped.
    pub(super) fn lock<'a>(&self, runtime: &'a Runtime) -> io::Result<Connection<'a>> {
        let mut connection = self.connect(runtime)?;
        connection.query("begin immediate").map(|_| connection)
    }

    /// Replaces the content with that of a file beside it.
    pub(super) fn replace(&mut self, runtime: &Runtime, with: &str) -> io::Result<()> {
        self.forget();
        self.connect(runtime)?.query(&format!(".restore {with}\nselect 1")).map(drop)
    }

    /// Commits a patch to a database that has a write-ahead log, and returns `false` for any other. Nothing may have been written
    /// since the state for which the patch was made.
    pub(super) fn apply(&self, mut lock: Connection<'_>, mut patch: Patch) -> io::Result<bool> {
        let (open, (versions_at, versions)) =
            (|end| self.tree.edit_own(&format!("{}{end}", self.name)), HAS_LOG);
        let mut found = [0; 2];
        self.file()?
            .map(|file| file.read_exact_at(&mut found, versions_at.try_into().unwrap_or_default()))
            .transpose()?;
        let (Some((tail, _)), Some(log), Some(index), Some(first), true) =
            (&self.tail, open("-wal"), open("-shm"), patch.pages.get_mut(&0), found == versions)
        else {
            return Ok(false);
        };
        let schema: i32 = lock.query("pragma schema_version")?.parse().map_err(io::Error::other)?;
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

    fn connect<'a>(&self, runtime: &'a Runtime) -> io::Result<Connection<'a>> {
        self.start(runtime, &format!("./{}", self.name))
    }

    fn start<'a>(&self, runtime: &'a Runtime, file: &str) -> io::Result<Connection<'a>> {
        let (mut command, _entered) =
            (self.tree.command(self.directory.as_ref(), "sqlite3"), runtime.enter());
        // Only with more rights than the application's does a link matter. SQLite before 3.31 lacks the option.
        let is_privileged = self.tree.owner.0 == 0 || command.as_std().get_program() != "sqlite3";
        command.args(is_privileged.then_some("-nofollow")).arg(file);
        let missing = |_| {
            io::Error::new(io::ErrorKind::NotFound, "cannot run sqlite3. Install it: apt-get install sqlite3")
        };
        let session = Session::open_sqlite(command).map_err(missing)?;
        Ok(Connection { runtime, session: Some(session) })
    }
}

impl Connection<'_> {
    /// An error of SQLite itself is of the kind [`io::ErrorKind::Other`].
    fn query(&mut self, sql: &str) -> io::Result<String> {
        let mut session = self.session.take().ok_or(io::ErrorKind::NotConnected)?;
        let answer = self.runtime.block_on(async { timeout(ANSWER_WITHIN, session.query(sql)).await })?;
        self.session = Some(session);
        answer.map_err(io::Error::other)
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            // After that time it is killed.
            let _ = self.runtime.block_on(async { timeout(ANSWER_WITHIN, session.close()).await });
        }
    }
}
