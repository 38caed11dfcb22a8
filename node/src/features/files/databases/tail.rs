//! Collects the commits to a SQLite database from its write-ahead log, before SQLite overwrites them there.
//!
//! **Invariant.** A tail has every change since it began, or it is broken and has none. It takes no lock and keeps no session
//! open, so it proves afterwards that nothing has escaped it.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rustix::fs::OFlags;

use super::locks;
use super::patch::Patch;
use super::wal::{Commits, Index};
use crate::base::clock;
use crate::base::disk::Stamp;
use crate::features::files::tree::Tree;

/// SQLite overwrites a frame after 4 MB of further ones, unless it is told otherwise.
const READ_EVERY: Duration = Duration::from_millis(100);
/// The application may be in the middle of a commit, or rebuilding the index.
const ATTEMPTS_MAX: u32 = 20;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(1);

/// Its thread goes on reading while that of the database copies or waits for a peer.
pub(super) struct Tail(Arc<Mutex<Reader>>);

pub(super) struct Reader {
    tree: Arc<Tree>,
    name: String,
    /// What `patch` leads to. `None` if the tail is broken.
    seen: Option<Seen>,
    patch: Patch,
}

/// The database's files at one moment.
#[derive(Clone, Copy, Debug)]
struct Seen {
    inode: u64,
    file: Stamp,
    /// Whether any further write would change that stamp.
    is_settled: bool,
    /// `None` without a log.
    index: Option<Index>,
}

impl Tail {
    /// Comes before a whole copy. Commits that both have do no harm, because a frame is a whole page.
    pub(super) fn begin(tree: Arc<Tree>, name: &str) -> Self {
        let mut reader = Reader { tree, name: name.into(), seen: None, patch: Patch::default() };
        reader.seen = reader.attempt(|seen, _| Some(seen));
        let tail = Self(Arc::new(Mutex::new(reader)));
        let shared = Arc::downgrade(&tail.0);
        // Without the thread, the tail only breaks more often.
        let _ = thread::Builder::new().name("stead-wal".into()).spawn(move || {
            while shared.upgrade().is_some_and(|shared| Self(shared).lock().read()) {
                thread::sleep(READ_EVERY);
            }
        });
        tail
    }

    /// The changes since the last call, up to now. `None` if the tail is broken.
    pub(super) fn take(&self) -> Option<Patch> {
        let mut reader = self.lock();
        reader.read().then(|| std::mem::take(&mut reader.patch))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Reader> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reader {
    /// Returns whether the tail is still whole.
    pub(super) fn read(&mut self) -> bool {
        let Some(before) = self.seen.take() else { return false };
        if let Some((now, patch)) = self.attempt(|now, log| Some((now, now.changes_since(&before, log)?))) {
            self.patch.extend(patch);
            self.seen = (!self.patch.is_too_large()).then_some(now);
        }
        if self.seen.is_none() {
            self.patch = Patch::default();
        }
        self.seen.is_some()
    }

    fn attempt<T>(&self, work: impl Fn(Seen, Option<&File>) -> Option<T>) -> Option<T> {
        (0..ATTEMPTS_MAX).find_map(|attempt| {
            thread::sleep(ATTEMPT_PAUSE * attempt.min(1));
            let (seen, log) = self.see()?;
            work(seen, log.as_ref())
        })
    }

    fn see(&self) -> Option<(Seen, Option<File>)> {
        let open =
            |ending| self.tree.open_as_application(&format!("{}{ending}", self.name), OFlags::RDONLY).ok();
        let (now, database) = (clock::unix_ms(), open("")??);
        let about = database.metadata().ok()?;
        // With `locking_mode = exclusive`, the application keeps its index to itself.
        if locks::is_exclusive(&database).ok()? {
            return None;
        }
        let index = open("-shm")?.and_then(|index| Index::read(&index));
        let log = open("-wal")?.filter(|log| log.metadata().is_ok_and(|log| log.len() > 0));
        let is_consistent = index.map_or(log.is_none(), |index| index.end.frames == 0 || log.is_some());
        let file = Stamp::of(&about);
        (is_consistent && file == Stamp::of(&self.tree.about_own(&self.name)?))
            .then_some((Seen { inode: about.ino(), file, is_settled: file.is_settled(now), index }, log))
    }
}

impl Seen {
    /// `None` if there may have been others.
    fn changes_since(&self, before: &Self, log: Option<&File>) -> Option<Patch> {
        let mut commits = Commits::default();
        // A log begins again, or is deleted, only after a checkpoint. So the present one has all that the file lacks.
        if self.file == before.file && before.is_settled && before.index.is_none_or(|index| index.is_copied())
        {
            let same = before.index.zip(self.index).filter(|(old, new)| old.end.salts == new.end.salts);
            self.read_to_end(&mut commits, log, same.map(|(old, _)| old))?;
            return Some(commits.patch);
        }
        let (old, new) = before.index.zip(self.index).filter(|_| self.inode == before.inode)?;
        let ([first_salt, _], [copied, begun]) = (old.end.salts, old.copied);
        if old.end.salts == new.end.salts {
            // An index without a log always has these salts, so a whole log may have come and gone.
            if old.end.salts == [0, 0] && !before.is_settled {
                return None;
            }
            let had_checkpoint = old.copied != new.copied || copied != begun;
            if self.file != before.file && !had_checkpoint {
                // Something else than SQLite has written to the file.
                return None;
            }
            self.read_to_end(&mut commits, log, Some(old))?;
            return Some(commits.patch);
        }
        // The log has begun again. The rest of the last one is still there, behind the new frames.
        let is_next_log = new.end.salts.starts_with(&[first_salt.wrapping_add(1)]);
        if !is_next_log {
            return None;
        }
        let log = log?;
        commits.read(log, old.end, u32::MAX).filter(|end| end.is_untouched(log))?;
        self.read_to_end(&mut commits, Some(log), None)?;
        // A writer that has died may have left a commit there that never became visible. The count alone would prove nothing,
        // because it begins again when the index is rebuilt.
        (commits.count == new.commits.wrapping_sub(old.commits)).then_some(commits.patch)
    }

    /// Reads the present log from the end that it had at `from`, or from its start.
    fn read_to_end(&self, commits: &mut Commits, log: Option<&File>, from: Option<Index>) -> Option<()> {
        let from = from.map(|index| index.end).filter(|place| place.frames > 0);
        let Some(end) = self.index.map(|index| index.end).filter(|end| end.frames > 0) else {
            // An empty log follows only an empty one.
            return if from.is_none() { Some(()) } else { None };
        };
        let log = log?;
        let start = from.or_else(|| end.start(log))?;
        let reached = commits.read(log, start, end.frames)?;
        if reached == end { Some(()) } else { None }
    }
}
