//! The application's database and the files beside it, by SQLite's own `sqlite3` with the rights of the directory's owner.
//!
//! **Invariant.** The database is read and replaced only in transactions of SQLite's backup interface, so the
//! application may keep it open.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use stead_proto::files::{FilePath, RESERVED};
use tokio::process::Command;
use tokio::runtime::Runtime;

use super::snapshot::{Snapshot, checked};
use crate::database::Session;
use crate::disk::ensure_room;
use crate::files::tree::Tree;

/// For copying the largest database on a slow disk.
const ANSWER_WITHIN: Duration = Duration::from_secs(300);
/// It changes only when another connection commits.
const COMMITS: &str = "pragma data_version";

pub(super) struct Database {
    pub(super) tree: Tree,
    directory: String,
    pub(super) name: String,
    /// With the inode that it has open, and its last answer to [`COMMITS`].
    session: Option<(Session, u64, String)>,
}

/// The files that stead keeps beside a database.
#[derive(Clone, Copy, Debug)]
pub(super) enum Beside {
    /// What the peers get.
    Snapshot,
    /// A newer one, of changes that are not published.
    Changed,
    Fetched,
}

impl Database {
    /// The error completes a sentence that begins with the path of the directory.
    pub(super) fn open(path: &str) -> Result<Self, String> {
        let (directory, name) = path.rsplit_once('/').unwrap_or_default();
        Ok(Self {
            tree: Tree::open(Path::new(directory))?,
            directory: directory.into(),
            name: name.into(),
            session: None,
        })
    }

    pub(super) fn beside(&self, which: Beside) -> String {
        let ending = match which {
            Beside::Snapshot => "snapshot",
            Beside::Changed => "changed",
            Beside::Fetched => "fetched",
        };
        format!("{RESERVED}{}.{ending}", self.name)
    }

    /// `None` if it is missing or empty.
    pub(super) fn file(&self) -> io::Result<Option<File>> {
        let path = FilePath::try_from(self.name.clone().into_bytes()).map_err(io::Error::other)?;
        Ok(self.tree.read(&path)?.filter(|file| file.metadata().is_ok_and(|it| it.len() > 0)))
    }

    /// Copies the database to [`Beside::Changed`], unless nobody has written since the last copy or replacement.
    pub(super) fn copy_if_written(&mut self, runtime: &Runtime, file: &File) -> io::Result<Option<Snapshot>> {
        let (found, target) = (file.metadata()?, self.beside(Beside::Changed));
        let (mut session, before) = match self.session.take().filter(|(_, inode, _)| *inode == found.ino()) {
            Some((session, _, before)) => (session, before),
            None => (self.connect(runtime)?, String::new()),
        };
        let (commits, mut copy) = (query(runtime, &mut session, COMMITS)?, None);
        if commits != before {
            ensure_room(file, checked(found.len())?)?;
            let written = self.tree.create(&target)?;
            // Without a transaction, each commit of the application would make the copy begin again.
            let sql = format!("begin; select count(*) from sqlite_master;\n.backup --async {target}\ncommit");
            query(runtime, &mut session, &sql)?;
            copy = Some(Snapshot::of(written)?);
        }
        self.session = Some((session, found.ino(), commits));
        Ok(copy)
    }

    /// Keeps the application from writing until the result is dropped.
    pub(super) fn lock(&self, runtime: &Runtime) -> io::Result<Session> {
        let mut session = self.connect(runtime)?;
        query(runtime, &mut session, "begin immediate").map(|_| session)
    }

    /// Replaces the content with [`Beside::Fetched`].
    pub(super) fn replace(&mut self, runtime: &Runtime) -> io::Result<()> {
        let mut open = self.session.take();
        let sql = format!(".restore {}\nselect 1", self.beside(Beside::Fetched));
        match &mut open {
            Some((session, ..)) => query(runtime, session, &sql)?,
            None => query(runtime, &mut self.connect(runtime)?, &sql)?,
        };
        self.session = open;
        Ok(())
    }

    /// Follow with this when the file is gone.
    pub(super) fn close(&mut self) {
        self.session = None;
    }

    fn connect(&self, runtime: &Runtime) -> io::Result<Session> {
        let (mut command, (user, group), _entered) =
            (Command::new("sqlite3"), self.tree.owner, runtime.enter());
        command.arg(format!("./{}", self.name)).uid(user).gid(group).current_dir(&self.directory);
        command.env_clear().env("PATH", "/usr/bin:/bin");
        Session::open_sqlite(command)
            .map_err(|_| io::Error::other("cannot run sqlite3. Install it: apt-get install sqlite3"))
    }
}

fn query(runtime: &Runtime, session: &mut Session, sql: &str) -> io::Result<String> {
    runtime
        .block_on(async { tokio::time::timeout(ANSWER_WITHIN, session.query(sql)).await })?
        .map_err(io::Error::other)
}
