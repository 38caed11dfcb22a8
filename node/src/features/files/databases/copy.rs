//! This server's copy of a database: its changes, its snapshot, and the taking of a peer's.
//!
//! **Invariant.** Changes that a snapshot lacks are on the disk under another name before it replaces them.

use std::fs::{File, Metadata};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::features::files::brake::{self, Contents, FileIdentity, FilesAnswer, LastingRows};
use stead_proto::features::files::sqlite::{Live, Origin, Version};
use tokio::runtime::Runtime;

use super::contents::{Depth, examine};
use super::database::{Beside, Database, Engine};
use super::history::{History, Keeper};
use super::patch::Patch;
use super::redis_dump;
use super::snapshot::{Hash, Look, Snapshot};
use super::spares::{Spares, is_unread};
use crate::base::disk::read_json;
use crate::base::{clock, replace};
use crate::features::files::trash::is_tight;
use crate::features::files::tree::modified_unix_ms;

const VERSIONS: &str = "versions.json";
const LASTING_ROWS: &str = "lasting-rows.json";
/// A check of integrity is followed by so many times its length without one, unless the file is replaced.
const PAUSE_PER_CHECK: u32 = 10;
/// Rows are counted this often at least, so that each server knows which of them stay.
const COUNT_EVERY: Duration = Duration::from_secs(6 * 3_600);
/// With less room beside the database, the spare snapshots are deleted.
const SPARES_NEED_BYTES: u64 = stead_proto::limits::FREE_BYTES_MIN / 4;

pub(super) struct LocalCopy {
    pub(super) database: Database,
    /// For the versions of the snapshot, and for the history.
    home: PathBuf,
    pub(super) own: Option<(Version, Arc<Snapshot>)>,
    /// When this server has made or taken it. The history must not go by a time that a peer chooses.
    own_since_unix_ms: u64,
    /// The application's file, if it differs from that.
    changed: Option<Snapshot>,
    pub(super) live: Live,
    /// The [`Database::identity`] of the file that `live` is about. Another one may have taken its place since.
    pub(super) file: Option<(u64, u64)>,
    /// Since when it has been [`Live::Changed`].
    changed_since: Option<Instant>,
    /// What is in `own`, and in `changed`, once that was examined.
    contents: (Option<Contents>, Option<Contents>),
    lasting: LastingRows,
    next_count: Instant,
    next_check: Instant,
    /// The rows that `own` has at least.
    rows_min: u64,
    /// Those that `changed` may lack. `None` unless it has come from `own` by the log.
    rows_at_risk: Option<u64>,
    spares: Spares,
    keeper: Keeper,
}

impl LocalCopy {
    pub(super) fn open(database: Database, home: PathBuf) -> Self {
        let versions = read_json(&home.join(VERSIONS));
        let snapshot = database
            .tree
            .edit_own(&database.beside(Beside::Snapshot))
            .and_then(|file| Snapshot::of(file).ok());
        let own = snapshot.zip(versions).and_then(|(snapshot, versions): (_, Vec<(Hash, Version)>)| {
            let (_, version) = versions.into_iter().find(|(digest, _)| *digest == snapshot.digest)?;
            Some((version, snapshot.into()))
        });
        // Without a snapshot, the counts may be those of another database.
        let lasting = if own.is_some() { read_json(&home.join(LASTING_ROWS)) } else { None };
        let own_since_unix_ms = home.join(VERSIONS).metadata().map_or(0, |file| modified_unix_ms(&file));
        let mut spares = Spares::default();
        spares.clear(&database);
        Self {
            database,
            home,
            own,
            own_since_unix_ms,
            changed: None,
            live: Live::Missing,
            file: None,
            changed_since: None,
            contents: (None, None),
            lasting: lasting.unwrap_or_default(),
            next_count: Instant::now(),
            next_check: Instant::now(),
            rows_min: 0,
            rows_at_risk: None,
            spares,
            keeper: Keeper::default(),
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
        self.file = self.database.identity();
        if self.look_at_log()? {
            return Ok(());
        }
        self.spares.delete_one(&self.database);
        self.rows_at_risk = None;
        match self.database.look(runtime)? {
            Look::Missing => {
                self.set_changed(None);
                self.live = Live::Missing;
            }
            Look::Unchanged => {}
            Look::Copied(copy) if self.is_saved_again(&copy) => {
                let _ = self.database.tree.unlink(&self.database.beside(Beside::Changed));
                self.set_changed(None);
            }
            Look::Copied(copy) => self.set_changed(Some(copy)),
        }
        Ok(())
    }

    /// The same, if SQLite's log has all changes. Returns whether it has.
    pub(super) fn look_at_log(&mut self) -> io::Result<bool> {
        let Engine::Sqlite(sqlite) = &mut self.database.engine else { return Ok(false) };
        let Some(patch) = sqlite.changes() else { return Ok(false) };
        let result = if patch.pages.is_empty() { Ok(()) } else { self.add_changes(&patch) };
        if let (Err(_), Engine::Sqlite(sqlite)) = (&result, &mut self.database.engine) {
            sqlite.forget();
        }
        result.map(|()| true)
    }

    /// Whether there are changes that are too few to be a mistake.
    pub(super) fn has_harmless_changes(&self) -> bool {
        self.changed.is_some()
            && self.rows_at_risk.is_some_and(|rows| brake::is_harmless(rows, self.rows_min))
    }

    /// The same, after a count of the own snapshot's rows if that can change the answer: what is known of them shrinks with each change.
    /// The first count does not wait for a change.
    pub(super) fn prove_harmless(&mut self, runtime: &Runtime) -> io::Result<bool> {
        if self.contents.0.is_none()
            && (self.rows_min == 0 || (self.has_changes_by_log() && !self.has_harmless_changes()))
        {
            self.examine_own(runtime, Depth::Rows)?;
        }
        Ok(self.has_harmless_changes())
    }

    pub(super) fn count_if_due(&mut self, runtime: &Runtime) -> io::Result<()> {
        if Instant::now() >= self.next_count {
            self.examine_own(runtime, Depth::Rows)?;
        }
        Ok(())
    }

    /// Whether there are changes, and SQLite's log has had them all.
    pub(super) const fn has_changes_by_log(&self) -> bool {
        self.changed.is_some() && self.rows_at_risk.is_some()
    }

    /// A file for a peer's snapshot, as [`Beside::Fetched`].
    pub(super) fn spare(&mut self) -> io::Result<Snapshot> {
        let own = self.own.as_ref().filter(|_| matches!(self.database.engine, Engine::Sqlite(_)));
        self.spares.take(&self.database, Beside::Fetched, own.map(|(_, own)| &**own))
    }

    /// Whether the changes look like a mistake. Before those that do or that lose much, the own snapshot goes to the history.
    pub(super) fn is_suspect(&mut self, runtime: &Runtime, file: FileIdentity) -> io::Result<bool> {
        if self.own.is_none() || self.changed.is_none() || self.prove_harmless(runtime)? {
            return Ok(false);
        }
        // A queue or a cache may shrink to nothing, but only a Redis that has started empty begins a new log.
        if matches!(self.database.engine, Engine::Redis(_)) {
            return Ok(file == FileIdentity::Replaced);
        }
        let begun = Instant::now();
        // What comes by the log was written by SQLite itself.
        let is_due = self.rows_at_risk.is_none() && begun >= self.next_check;
        let depth = if file == FileIdentity::Replaced || is_due { Depth::Integrity } else { Depth::Rows };
        if self.contents.1.is_none() {
            self.contents.1 = Some(self.examine(runtime, Beside::Changed, depth)?);
        }
        if depth == Depth::Integrity {
            self.next_check = Instant::now() + begun.elapsed() * PAUSE_PER_CHECK;
        }
        // Damage that the last snapshot has too was accepted, or is none.
        let is_damaged = |contents: &Option<Contents>| contents.as_ref().is_some_and(|it| it.is_damaged);
        if is_damaged(&self.contents.1) && !is_damaged(&self.contents.0) {
            self.examine_own(runtime, Depth::Integrity)?;
        } else if self.contents.0.is_none() {
            self.examine_own(runtime, Depth::Rows)?;
        }
        let (Some(own), Some(changed)) = &self.contents else { return Ok(false) };
        let is_suspect = changed.is_suspect(own, file, &self.lasting);
        if is_suspect || file == FileIdentity::Replaced || changed.is_much_smaller(own) {
            self.keep_own();
        }
        Ok(is_suspect)
    }

    pub(super) fn publish(&mut self, version: Version) -> io::Result<()> {
        let (Some(changed), (_, contents)) = (self.changed.take(), std::mem::take(&mut self.contents)) else {
            return Ok(());
        };
        let left = self.rows_at_risk.map_or(0, |rows| self.rows_min.saturating_sub(rows));
        self.adopt(version, changed, Beside::Changed)?;
        self.rows_min = left;
        if let Some(contents) = contents {
            self.set_own_contents(contents);
        }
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
        let (history, Some((_, own))) = (self.history(), &self.own) else {
            return Ok(FilesAnswer::Done);
        };
        let (times, since) = (history.times(), self.own_since_unix_ms);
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

    /// Adds the own snapshot to the history.
    pub(super) fn keep_own(&mut self) {
        self.begin_to_keep_own();
        self.keeper.wait();
    }

    /// `fetched` is [`Beside::Fetched`]. Stray changes replace the last such ones, so they cannot fill the disk. It does
    /// nothing if the application has begun to write meanwhile, because this server may be the holder by now.
    pub(super) fn take(
        &mut self,
        runtime: &Runtime,
        (version, fetched): (Version, Snapshot),
        origin: Origin,
    ) -> io::Result<()> {
        let lock = if self.live == Live::Missing { None } else { Some(self.database.lock(runtime)?) };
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
            let [a, b, c, d, ..] = current.digest;
            let is_stray = origin == Origin::Stray && !version.lacks_changes_of(self.version(), Live::Same);
            let mark =
                if is_stray { "stray".into() } else { format!("{:08x}", u32::from_be_bytes([a, b, c, d])) };
            let name = self.database.name_set_aside(&mark);
            current.file.sync_all()?;
            self.database.tree.link(&self.database.beside(which), &name)?;
            kept = Some(name);
        }
        let mut is_replaced = !differs && self.live != Live::Missing;
        if let (Engine::Sqlite(sqlite), Some(Some(lock)), Some((current, _))) =
            (&self.database.engine, lock, current)
            && let Some(patch) = fetched.patch_from(current).filter(|_| differs && self.live == Live::Same)
        {
            is_replaced = sqlite.apply(lock, patch)?;
        }
        if !is_replaced && let Err(error) = self.database.replace(runtime, Beside::Fetched) {
            // A lock refuses it before anything is changed, and the next attempt keeps the database again.
            let _ = kept
                .filter(|_| error.to_string().contains("locked"))
                .map(|name| self.database.tree.unlink(&name));
            return Err(error);
        }
        self.file = self.database.identity();
        self.set_changed(None);
        self.adopt(version, fetched, Beside::Fetched)
    }

    /// Gives up earlier states if their disk is getting full. The spares go last, because the copying then lacks room and stops.
    pub(super) fn give_way(&mut self) {
        self.history().give_way_while(|| is_tight(&self.home));
        let disk = self.own.as_ref().and_then(|(_, own)| rustix::fs::fstatvfs(&own.file).ok());
        if disk.is_some_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < SPARES_NEED_BYTES) {
            self.spares.delete_one(&self.database);
        }
    }

    /// The name of the newest database that was set aside.
    pub(super) fn lost(&self) -> Option<(String, Metadata)> {
        let tree = &self.database.tree;
        let names = self.database.names_set_aside();
        let files = names.into_iter().filter_map(|name| Some((tree.about_own(&name)?, name)));
        files.max_by_key(|(found, _)| modified_unix_ms(found)).map(|(found, name)| (name, found))
    }

    #[cfg(test)]
    pub(super) fn wait_for_threads(&mut self) {
        self.keeper.wait();
        self.spares.wait(&self.database);
    }

    /// Redis writes a new dump whenever it stops, also if nobody has changed a key.
    fn is_saved_again(&self, copy: &Snapshot) -> bool {
        matches!(self.database.engine, Engine::Redis(_))
            && self.own.as_ref().is_some_and(|(_, own)| redis_dump::have_same_keys(&own.file, &copy.file))
    }

    fn examine_own(&mut self, runtime: &Runtime, depth: Depth) -> io::Result<()> {
        if self.own.is_some() && matches!(self.database.engine, Engine::Sqlite(_)) {
            let contents = self.examine(runtime, Beside::Snapshot, depth)?;
            self.set_own_contents(contents);
        }
        Ok(())
    }

    fn examine(&self, runtime: &Runtime, which: Beside, depth: Depth) -> io::Result<Contents> {
        examine(runtime, &self.database.tree, &self.database.beside(which), depth)
    }

    fn set_own_contents(&mut self, contents: Contents) {
        let has_changed = self.lasting.add(&contents, clock::unix_ms());
        if has_changed && let Err(error) = self.store_lasting_rows() {
            tracing::debug!(%error, "cannot store the counts of rows");
        }
        (self.rows_min, self.next_count) = (contents.all_rows(), Instant::now() + COUNT_EVERY);
        self.contents.0 = Some(contents);
    }

    /// Otherwise the next agent would take the tasks of a full queue for rows that stay.
    fn store_lasting_rows(&self) -> io::Result<()> {
        replace::private_file(&self.home.join(LASTING_ROWS), serde_json::to_vec(&self.lasting)?.as_slice())
    }

    fn add_changes(&mut self, patch: &Patch) -> io::Result<()> {
        let changed = self.changed.take();
        let at_risk = if changed.is_some() { self.rows_at_risk } else { Some(0) };
        let base =
            changed.as_ref().or(self.own.as_ref().map(|(_, own)| &**own)).ok_or(io::ErrorKind::NotFound)?;
        let more = patch.rows_at_risk(base.bytes, |number| base.page(number));
        let next = if changed.as_ref().is_some_and(is_unread) {
            changed.ok_or(io::ErrorKind::NotFound)?
        } else {
            self.spares.take(&self.database, Beside::Changed, Some(base))?.copy(base)?
        };
        let next = next.patch(patch)?;
        self.rows_at_risk = at_risk.map(|rows| rows.saturating_add(more));
        self.set_changed(Some(next));
        Ok(())
    }

    fn begin_to_keep_own(&mut self) {
        if let Some((_, own)) = &self.own {
            self.keeper.begin(self.history(), own.clone(), self.own_since_unix_ms);
        }
    }

    /// The file must be about to lose its name. Redis moves its data within its files, so an earlier snapshot is of no use.
    fn retire(&mut self, which: Beside, snapshot: Arc<Snapshot>) {
        if matches!(self.database.engine, Engine::Sqlite(_)) {
            self.spares.keep(&self.database, which, snapshot);
        }
    }

    fn set_changed(&mut self, mut copy: Option<Snapshot>) {
        if let Some(same) =
            copy.take_if(|copy| self.own.as_ref().is_some_and(|(_, own)| own.digest == copy.digest))
        {
            self.retire(Beside::Changed, same.into());
            let _ = self.database.tree.unlink(&self.database.beside(Beside::Changed));
        }
        self.changed = copy;
        self.live = if self.changed.is_some() { Live::Changed } else { Live::Same };
        self.changed_since = self.changed.is_some().then(|| self.changed_since.unwrap_or_else(Instant::now));
        self.contents.1 = None;
    }

    fn history(&self) -> History {
        let extension = if matches!(self.database.engine, Engine::Sqlite(_)) { "sqlite3" } else { "tar" };
        History { directory: self.home.join("history"), extension }
    }

    /// The file has the versions of the old and the new snapshot, so that a crash leaves one that fits.
    fn adopt(&mut self, version: Version, mut snapshot: Snapshot, which: Beside) -> io::Result<()> {
        let old = self.own.iter().map(|(version, own)| (own.digest, version));
        let versions =
            serde_json::to_vec(&Vec::from_iter([(snapshot.digest, &version)].into_iter().chain(old)))?;
        replace::private_file(&self.home.join(VERSIONS), versions.as_slice())?;
        if !self.keeper.is_busy() && self.history().is_due() && !is_tight(&self.home) {
            self.begin_to_keep_own();
        }
        snapshot.file.sync_all()?;
        if let Some((_, old)) = self.own.clone() {
            snapshot.follow(&old);
            self.retire(Beside::Snapshot, old);
        }
        (self.rows_min, self.rows_at_risk) = (0, None);
        self.database.tree.rename(&self.database.beside(which), &self.database.beside(Beside::Snapshot))?;
        (self.own, self.contents.0) = (Some((version, snapshot.into())), None);
        self.own_since_unix_ms = clock::unix_ms();
        Ok(())
    }
}
