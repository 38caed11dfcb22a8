//! This server's copy of a database: its changes, its snapshot, and the taking of a peer's.
//!
//! **Invariant.** Changes that a snapshot lacks are on the disk under another name before it replaces them.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::features::files::brake::{Contents, FileIdentity, FilesAnswer};
use stead_proto::features::files::sqlite::{Live, Origin, Version};
use tokio::runtime::Runtime;

use super::database::{Beside, Database, Engine};
use super::history::History;
use super::snapshot::{Hash, Look, Snapshot};
use super::sqlite::Depth;
use crate::base::replace;

const VERSIONS: &str = "versions.json";
/// Follows the database's name.
const LOST: &str = ".lost-";
/// A check of integrity is followed by so many times its length without one, unless the file is replaced.
const PAUSE_PER_CHECK: u32 = 10;

pub(super) struct LocalCopy {
    pub(super) database: Database,
    /// For the versions of the snapshot, and for the history.
    home: PathBuf,
    pub(super) own: Option<(Version, Arc<Snapshot>)>,
    /// The application's file, if it differs from that.
    changed: Option<Snapshot>,
    pub(super) live: Live,
    /// Since when it has been [`Live::Changed`].
    changed_since: Option<Instant>,
    /// What is in `own`, and in `changed`, once that was examined.
    contents: (Option<Contents>, Option<Contents>),
    next_check: Instant,
}

impl LocalCopy {
    pub(super) fn open(database: Database, home: PathBuf) -> Self {
        let versions =
            fs::read(home.join(VERSIONS)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let snapshot = database
            .tree
            .read_own(&database.beside(Beside::Snapshot))
            .and_then(|file| Snapshot::of(file).ok());
        let own = snapshot.zip(versions).and_then(|(snapshot, versions): (_, Vec<(Hash, Version)>)| {
            let (_, version) = versions.into_iter().find(|(digest, _)| *digest == snapshot.digest())?;
            Some((version, snapshot.into()))
        });
        Self {
            database,
            home,
            own,
            changed: None,
            live: Live::Missing,
            changed_since: None,
            contents: (None, None),
            next_check: Instant::now(),
        }
    }

    pub(super) fn version(&self) -> Option<&Version> {
        self.own.as_ref().map(|(version, _)| version)
    }

    pub(super) fn changed_for(&self) -> Duration {
        self.changed_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Brings [`Self::live`] up to date.
    pub(super) fn look(&mut self, runtime: &Runtime) -> io::Result<()> {
        match self.database.look(runtime)? {
            Look::Missing => {
                self.set_changed(None);
                self.live = Live::Missing;
            }
            Look::Unchanged => {}
            Look::Copied(copy) => self.set_changed(Some(copy)),
        }
        Ok(())
    }

    /// Whether the changes look like a mistake. Before those that do or that lose much, the own snapshot goes to the history.
    pub(super) fn is_suspect(&mut self, runtime: &Runtime, file: FileIdentity) -> io::Result<bool> {
        if self.own.is_none() || self.changed.is_none() {
            return Ok(false);
        }
        // A queue or a cache may shrink to nothing, but only a Redis that has started empty begins a new log.
        let Engine::Sqlite(sqlite) = &self.database.engine else { return Ok(file == FileIdentity::Replaced) };
        let examine = |which, depth| sqlite.examine(runtime, &self.database.beside(which), depth);
        let begun = Instant::now();
        let depth = if file == FileIdentity::Replaced || begun >= self.next_check {
            Depth::Integrity
        } else {
            Depth::Rows
        };
        let (own, changed) = &mut self.contents;
        let changed = match changed {
            Some(known) => known,
            None => changed.insert(examine(Beside::Changed, depth)?),
        };
        if depth == Depth::Integrity {
            self.next_check = Instant::now() + begun.elapsed() * PAUSE_PER_CHECK;
        }
        // Damage that the last snapshot has too was accepted, or is none.
        let own = match own {
            Some(known) if known.is_damaged || !changed.is_damaged => known,
            Some(_) | None => {
                let depth = if changed.is_damaged { Depth::Integrity } else { Depth::Rows };
                own.insert(examine(Beside::Snapshot, depth)?)
            }
        };
        let is_suspect = changed.is_suspect(own, file);
        if is_suspect || file == FileIdentity::Replaced || changed.is_much_smaller(own) {
            self.keep_own();
        }
        Ok(is_suspect)
    }

    pub(super) fn publish(&mut self, version: Version) -> io::Result<()> {
        let (Some(changed), (_, contents)) = (self.changed.take(), std::mem::take(&mut self.contents)) else {
            return Ok(());
        };
        self.adopt(version, changed, Beside::Changed)?;
        self.contents = (contents, None);
        self.set_changed(None);
        Ok(())
    }

    /// Takes a peer's snapshot as the own one, and leaves the application's file alone.
    pub(super) fn follow(&mut self, (version, fetched): (Version, Snapshot)) -> io::Result<()> {
        self.adopt(version, fetched, Beside::Fetched)?;
        let changed = self.changed.take();
        self.set_changed(changed);
        Ok(())
    }

    /// Makes the application's file from the own snapshot, unless the application has made one meanwhile.
    pub(super) fn recover(&mut self, runtime: &Runtime) -> io::Result<()> {
        self.look(runtime)?;
        if self.live == Live::Missing {
            self.database.replace(runtime, Beside::Snapshot)?;
        }
        self.look(runtime)
    }

    /// Puts the own snapshot in the place of the changes. They are kept as `FILE.rejected`.
    pub(super) fn reject(&mut self, runtime: &Runtime) -> io::Result<()> {
        if let Some(changed) = &self.changed {
            changed.file.sync_all()?;
            self.database
                .tree
                .link(&self.database.beside(Beside::Changed), &format!("{}.rejected", self.database.name))?;
            self.database.replace(runtime, Beside::Snapshot)?;
        }
        self.look(runtime)
    }

    /// Puts the last kept state from before that time in the place of the own snapshot, which must be the application's.
    pub(super) fn restore(&mut self, runtime: &Runtime, unix_ms: u64) -> io::Result<FilesAnswer> {
        let (history, Some((version, own))) = (self.history(), &self.own) else {
            return Ok(FilesAnswer::Done);
        };
        let (times, since) = (history.times(), version.unix_ms());
        if since <= unix_ms {
            return Ok(FilesAnswer::Done);
        }
        let Some(time) = times.iter().copied().rfind(|time| *time <= unix_ms) else {
            return Ok(FilesAnswer::TooEarly(times.first().copied().unwrap_or(since)));
        };
        let mut earlier = self.database.tree.create(&self.database.beside(Beside::Fetched))?;
        io::copy(&mut File::open(history.path(time))?, &mut earlier)?;
        history.keep(own, since)?;
        self.database.replace(runtime, Beside::Fetched)?;
        self.database.tree.unlink(&self.database.beside(Beside::Fetched))?;
        self.look(runtime).map(|()| FilesAnswer::RestoredDatabase(time))
    }

    /// A history without room must not stop the copying.
    pub(super) fn keep_own(&self) {
        if let Some((version, own)) = &self.own
            && let Err(error) = self.history().keep(own, version.unix_ms())
        {
            tracing::debug!(database = self.database.name, %error, "cannot keep an earlier state");
        }
    }

    /// `fetched` is [`Beside::Fetched`]. Stray changes replace the last such ones, so they cannot fill the disk. It does
    /// nothing if the application has begun to write meanwhile, because this server may be the holder by now.
    pub(super) fn take(
        &mut self,
        runtime: &Runtime,
        (version, fetched): (Version, Snapshot),
        origin: Origin,
    ) -> io::Result<()> {
        let lock = (self.live != Live::Missing).then(|| self.database.lock(runtime)).transpose()?;
        let was_same = self.live == Live::Same;
        self.look(runtime)?;
        if was_same && self.live == Live::Changed {
            return Ok(());
        }
        let current = match (&self.changed, &self.own) {
            (Some(changed), _) => Some((changed, Beside::Changed)),
            (None, own) => own.as_ref().map(|(_, own)| (&**own, Beside::Snapshot)),
        };
        let differs = current.is_none_or(|(current, _)| current.hashes != fetched.hashes);
        let mut kept = None;
        if let Some((current, which)) =
            current.filter(|_| differs && version.lacks_changes_of(self.version(), self.live))
        {
            let [a, b, c, d, ..] = current.digest();
            let is_stray = origin == Origin::Stray && !version.lacks_changes_of(self.version(), Live::Same);
            let mark =
                if is_stray { "stray".into() } else { format!("{:08x}", u32::from_be_bytes([a, b, c, d])) };
            let name = format!("{}{LOST}{mark}", self.database.name);
            current.file.sync_all()?;
            self.database.tree.link(&self.database.beside(which), &name)?;
            kept = Some(name);
        }
        drop(lock);
        if (differs || self.live == Live::Missing)
            && let Err(error) = self.database.replace(runtime, Beside::Fetched)
        {
            // A lock refuses it before anything is changed, and the next attempt keeps the database again.
            let _ = kept
                .filter(|_| error.to_string().contains("locked"))
                .map(|name| self.database.tree.unlink(&name));
            return Err(error);
        }
        self.set_changed(None);
        self.adopt(version, fetched, Beside::Fetched)
    }

    /// The name of a database that was set aside.
    pub(super) fn lost(&self) -> Option<String> {
        self.database.tree.name_that_begins(&format!("{}{LOST}", self.database.name))
    }

    fn set_changed(&mut self, copy: Option<Snapshot>) {
        self.changed = copy.filter(|copy| self.own.as_ref().is_none_or(|(_, own)| own.hashes != copy.hashes));
        self.live = if self.changed.is_some() { Live::Changed } else { Live::Same };
        self.changed_since = self.changed.is_some().then(|| self.changed_since.unwrap_or_else(Instant::now));
        self.contents.1 = None;
    }

    fn history(&self) -> History {
        let extension = if matches!(self.database.engine, Engine::Sqlite(_)) { "sqlite3" } else { "tar" };
        History { directory: self.home.join("history"), extension }
    }

    /// The file has the versions of the old and the new snapshot, so that a crash leaves one that fits.
    fn adopt(&mut self, version: Version, snapshot: Snapshot, which: Beside) -> io::Result<()> {
        let old = self.own.iter().map(|(version, own)| (own.digest(), version));
        let versions =
            serde_json::to_vec(&Vec::from_iter([(snapshot.digest(), &version)].into_iter().chain(old)))?;
        replace::private_file(&self.home.join(VERSIONS), versions.as_slice())?;
        if self.history().is_due() {
            self.keep_own();
        }
        snapshot.file.sync_all()?;
        self.database.tree.rename(&self.database.beside(which), &self.database.beside(Beside::Snapshot))?;
        (self.own, self.contents.0) = (Some((version, snapshot.into())), None);
        Ok(())
    }
}
