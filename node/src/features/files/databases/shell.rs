//! A session of `sqlite3` in its sandbox.

use std::io;
use std::time::Duration;

use tokio::process::Command;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::features::database::Session;

/// For writing the largest database on a slow disk.
const ANSWER_WITHIN: Duration = Duration::from_secs(300);

/// It closes cleanly when it is dropped.
pub(super) struct Connection<'a> {
    runtime: &'a Runtime,
    session: Option<Session>,
}

/// How `sqlite3` reaches a file of its directory, without a right to the directories above.
pub(super) fn path(name: &str) -> String {
    format!("/proc/self/cwd/{name}")
}

/// The same for a snapshot: SQLite then takes no lock, and makes no file beside it.
pub(super) fn unchanging(name: &str) -> String {
    format!("file:{}?immutable=1", path(name))
}

impl<'a> Connection<'a> {
    pub(super) fn open(runtime: &'a Runtime, mut sqlite3: Command, file: &str) -> io::Result<Self> {
        let _entered = runtime.enter();
        sqlite3.arg(file);
        let session = Session::open_sqlite(sqlite3).map_err(|error| {
            io::Error::new(io::ErrorKind::NotFound, format!("{error}. Install it: apt-get install sqlite3"))
        })?;
        Ok(Self { runtime, session: Some(session) })
    }

    /// An error of SQLite itself is of the kind [`io::ErrorKind::Other`].
    pub(super) fn query(&mut self, sql: &str) -> io::Result<String> {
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
