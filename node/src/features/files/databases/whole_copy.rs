//! Copies a SQLite database from its files, between two writes of the application.
//!
//! **Invariant.** It writes to none of the application's files and creates none, and no statement waits or fails because of it.
//! SQLite itself promises none of that: a reader locks writers out, or makes a log, and the last one deletes that.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use rustix::time::{ClockId, clock_gettime};

use super::locks::{self, ReadLock};
use super::patch::{self, HEADER_BYTES};
use super::snapshot::checked;
use super::wal::{self, Index};
use crate::base::clock;
use crate::base::disk::Stamp;
use crate::features::files::tree::Tree;

/// The database is looked at again after each such piece.
const PIECE_BYTES: u64 = 4 << 20;
const LOCKED_MAX: Duration = Duration::from_secs(5);
const BUSY_MAX: Duration = Duration::from_secs(30);
/// After an attempt in vain, beside its own length.
const PAUSE: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Copied {
    /// The index describes its state, so the log has all later changes.
    AsIndexed,
    /// The index may lack commits that it has.
    BeyondIndex,
    /// A writer has died in a transaction. The copy has that journal beside it, and SQLite must roll it back.
    WithJournal,
}

enum Attempt {
    Copied(Copied),
    Locked,
    Changed,
}

pub(super) struct Source<'a> {
    pub(super) tree: &'a Tree,
    pub(super) name: &'a str,
}

impl Source<'_> {
    /// `target` is the file `target_name` beside the database.
    pub(super) fn copy_to(&self, target: &File, target_name: &str) -> io::Result<Copied> {
        let (begun, mut unlocked_at) = (Instant::now(), Instant::now());
        let mut database = self.open("")?.ok_or(io::ErrorKind::NotFound)?;
        let (mut database_lock, mut index_lock) = (None, None);
        loop {
            let attempted_at = Instant::now();
            match self.attempt(&database, target, target_name)? {
                Attempt::Copied(copied) => return Ok(copied),
                Attempt::Locked if unlocked_at.elapsed() > LOCKED_MAX => {
                    return Err(io::Error::other(
                        "the database is locked. End that transaction, or turn locking_mode = exclusive off",
                    ));
                }
                Attempt::Locked => {}
                Attempt::Changed => unlocked_at = Instant::now(),
            }
            if begun.elapsed() > BUSY_MAX {
                return Err(io::Error::other(
                    "it is written without a pause, and a lock could make requests fail. Set journal_mode = WAL",
                ));
            }
            if self.stamp("") != Some(Stamp::of(&database.metadata()?)) {
                // It may have been replaced.
                (database_lock, index_lock) = (None, None);
                database = self.open("")?.ok_or(io::ErrorKind::NotFound)?;
            }
            if patch::has_log(&header(&database)?) {
                database_lock = database_lock.or_else(|| ReadLock::on_database(&database));
                index_lock = self.open("-shm")?.and_then(ReadLock::on_index).or(index_lock);
            }
            thread::sleep(PAUSE + attempted_at.elapsed());
        }
    }

    /// The database file stays as it is from the start to the end of one that succeeds.
    fn attempt(&self, database: &File, target: &File, target_name: &str) -> io::Result<Attempt> {
        let (tick, now) = (clock_gettime(ClockId::RealtimeCoarse), clock::unix_ms());
        let stamp = Stamp::of(&database.metadata()?);
        let is_same = || self.stamp("") == Some(stamp);
        if !stamp.is_before(tick) && !stamp.is_settled(now) {
            return Ok(Attempt::Changed);
        }
        if locks::is_exclusive(database)? {
            return Ok(if is_same() { Attempt::Locked } else { Attempt::Changed });
        }
        if !copy_while(database, target, is_same)? {
            return Ok(Attempt::Changed);
        }
        let copied = match self.hot_journal(database)? {
            Some(journal) => self.add_journal(&journal, target_name)?,
            None => self.add_log(target)?,
        };
        Ok(copied.filter(|_| is_same()).map_or(Attempt::Changed, Attempt::Copied))
    }

    /// That of a writer who has died, and may have left half of its transaction in the database.
    fn hot_journal(&self, database: &File) -> io::Result<Option<File>> {
        let Some(journal) = self.open("-journal")? else { return Ok(None) };
        let mut first = [0];
        let is_hot = journal.read_at(&mut first, 0)? == 1 && first != [0] && !locks::is_reserved(database)?;
        Ok(is_hot.then_some(journal))
    }

    /// This and the next return `None` if the application has got in the way.
    fn add_journal(&self, journal: &File, target_name: &str) -> io::Result<Option<Copied>> {
        let stamp = Stamp::of(&journal.metadata()?);
        let target = self.tree.create(&format!("{target_name}-journal"))?;
        let is_whole = stamp.is_settled(clock::unix_ms())
            && copy_while(journal, &target, || self.stamp("-journal") == Some(stamp))?;
        Ok(is_whole.then_some(Copied::WithJournal))
    }

    fn add_log(&self, target: &File) -> io::Result<Option<Copied>> {
        let (index, is_in_use) = match self.open("-shm")? {
            // In this order: a connection that opens now empties the index first.
            Some(file) if locks::is_in_use(&file)? => (Index::read(&file), true),
            Some(file) => (Index::read(&file), false),
            None => (None, false),
        };
        let visible = index.filter(|_| is_in_use).map(|index| index.end);
        let log = self.open("-wal")?;
        let Some((log, start)) = log.as_ref().and_then(|log| Some((log, wal::start_of(log)?))) else {
            return Ok(visible.is_none_or(|end| end.frames == 0).then_some(Copied::AsIndexed));
        };
        // Without an index, the next connection will take every whole commit.
        let end = visible.unwrap_or_else(|| wal::last_commit(log, start));
        if end.frames > 0 && (!wal::replay(log, start, end, target)? || wal::start_of(log) != Some(start)) {
            return Ok(None);
        }
        let is_indexed = index.is_some_and(|index| index.end == end);
        Ok(Some(if is_indexed { Copied::AsIndexed } else { Copied::BeyondIndex }))
    }

    fn open(&self, ending: &str) -> io::Result<Option<File>> {
        self.tree.open_as_application(&format!("{}{ending}", self.name), OFlags::RDONLY)
    }

    fn stamp(&self, ending: &str) -> Option<Stamp> {
        self.tree.about_own(&format!("{}{ending}", self.name)).as_ref().map(Stamp::of)
    }
}

/// Fails unless the copy is a whole database, and cuts off the room that SQLite keeps in reserve.
pub(super) fn trim(copy: &File) -> io::Result<()> {
    let (header, bytes) = (header(copy)?, copy.metadata()?.len());
    if patch::page_bytes(&header).is_none() {
        return Err(io::Error::other("the file is not a database of SQLite, or it is encrypted"));
    }
    match patch::stated_bytes(&header) {
        Some(stated) if stated > bytes => {
            Err(io::Error::other("the database is damaged: its end is missing"))
        }
        Some(stated) => copy.set_len(stated),
        None => Ok(()),
    }
}

/// Zeros where the file is too short.
pub(super) fn header(database: &File) -> io::Result<[u8; HEADER_BYTES]> {
    let mut header = [0; HEADER_BYTES];
    database.read_at(&mut header, 0)?;
    Ok(header)
}

/// Returns `false` as soon as `is_same` does.
fn copy_while(mut from: &File, mut to: &File, is_same: impl Fn() -> bool) -> io::Result<bool> {
    let bytes = checked(from.metadata()?.len())?;
    from.rewind()?;
    to.rewind()?;
    for _ in 0..bytes.div_ceil(PIECE_BYTES) {
        io::copy(&mut from.take(PIECE_BYTES), &mut to)?;
        if !is_same() {
            return Ok(false);
        }
    }
    to.set_len(bytes)?;
    Ok(true)
}
