//! Reads and replaces a SQLite database, by SQLite's own `sqlite3` with the rights of the directory's owner.
//!
//! **Invariant.** The database is read and replaced only in transactions of SQLite's backup interface, so the
//! application may keep it open. No session stays open: the last one to close folds the `-wal` file back, and only then may
//! an operator copy or replace the file.

use std::fs::File;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use stead_proto::features::files::FilePath;
use stead_proto::features::files::brake::Contents;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::snapshot::{Look, Snapshot, checked};
use crate::base::clock;
use crate::base::disk::{Stamp, ensure_room};
use crate::features::database::Session;
use crate::features::files::tree::Tree;

/// For copying the largest database on a slow disk.
const ANSWER_WITHIN: Duration = Duration::from_secs(300);
/// The part of the `-shm` file that changes with each commit (SQLite, "WAL-mode File Format").
const WAL_INDEX_HEADER_BYTES: u64 = 48;
/// Tables whose names need no escaping. A name is text from the application, or from another server.
const TABLES: &str =
    "select name from sqlite_master where type = 'table' and rootpage > 0 and name not glob 'sqlite_*'
  and name not glob '*[^A-Za-z0-9_ .-]*' limit 10000";

pub(super) struct Sqlite {
    tree: Arc<Tree>,
    directory: String,
    name: String,
    /// As it was before the last copy. `None` if it must be copied again.
    copied: Option<Written>,
}

/// What changes when somebody writes to a database.
#[derive(PartialEq, Eq)]
struct Written {
    file: Stamp,
    /// The log of a database that nobody has open comes and goes with each reader, and is empty.
    log: Option<Stamp>,
    /// A commit is in the log some time before it is visible.
    log_index: Vec<u8>,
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
        Self { tree, directory: directory.into(), name: name.into(), copied: None }
    }

    /// `None` if it is missing or empty.
    pub(super) fn file(&self) -> io::Result<Option<File>> {
        let path = FilePath::try_from(self.name.clone().into_bytes()).map_err(io::Error::other)?;
        Ok(self.tree.read(&path)?.filter(|file| file.metadata().is_ok_and(|found| found.len() > 0)))
    }

    /// Copies the database to `target`, unless nobody has written since the last copy.
    pub(super) fn look(&mut self, runtime: &Runtime, target: &str) -> io::Result<Look> {
        let Some(file) = &self.file()? else {
            self.copied = None;
            return Ok(Look::Missing);
        };
        let written = self.written(file)?;
        if self.copied.as_ref() == Some(&written) {
            return Ok(Look::Unchanged);
        }
        let now = clock::unix_ms();
        let is_settled = written.file.is_settled(now) && written.log.is_none_or(|log| log.is_settled(now));
        self.copied = None;
        ensure_room(file, checked(file.metadata()?.len())?)?;
        let copy = self.tree.create(target)?;
        // Without a transaction, each commit of the application would make the copy begin again. The pragma begins it
        // without reading the schema, which a newer SQLite may have written.
        self.connect(runtime)?
            .query(&format!("begin; pragma schema_version;\n.backup --async {target}\ncommit"))?;
        let copy = Snapshot::of(copy)?;
        self.copied = Some(written).filter(|_| is_settled);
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
        self.copied = None;
        self.connect(runtime)?.query(&format!(".restore {with}\nselect 1")).map(drop)
    }

    fn written(&self, file: &File) -> io::Result<Written> {
        let log = self.tree.read_own(&format!("{}-wal", self.name)).map(|log| log.metadata()).transpose()?;
        let (log, mut log_index) = (log.filter(|log| log.len() > 0), Vec::new());
        if let Some(index) = log.as_ref().and_then(|_| self.tree.read_own(&format!("{}-shm", self.name))) {
            index.take(WAL_INDEX_HEADER_BYTES).read_to_end(&mut log_index)?;
        }
        Ok(Written { file: Stamp::of(&file.metadata()?), log: log.as_ref().map(Stamp::of), log_index })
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
