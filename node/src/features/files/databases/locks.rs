//! SQLite's locks on a database and on its index, as other processes hold them. The source is SQLite's "WAL-mode File Format",
//! and "File Locking And Concurrency".
//!
//! **Invariant.** Nothing here takes a lock that can make a statement of the application fail.

use std::fs::File;
use std::io;
use std::ops::Range;

use rustix::process::{Flock, FlockType, fcntl_getlk};

use crate::base::sys;

/// In the database: a writer with a rollback journal has the first, and each reader shares the second.
const RESERVED: Range<i64> = 0x4000_0001..0x4000_0002;
const SHARED: Range<i64> = 0x4000_0002..0x4000_0200;
/// In the index: readers of the database file alone share the first, and all connections share the second.
const FIRST_READ_MARK: Range<i64> = 123..124;
const IN_USE: Range<i64> = 128..129;

/// A reader's lock, until it is dropped.
pub(super) struct ReadLock(File, Range<i64>);

impl ReadLock {
    /// Keeps the last connection from folding the log back. Only for a database with a log: any other could not be written.
    pub(super) fn on_database(database: &File) -> Option<Self> {
        Self::take(database.try_clone().ok()?, SHARED)
    }

    /// Keeps checkpoints from writing to the database.
    pub(super) fn on_index(index: File) -> Option<Self> {
        Self::take(index, FIRST_READ_MARK)
    }

    fn take(file: File, bytes: Range<i64>) -> Option<Self> {
        sys::set_shared_lock(&file, bytes.clone(), true).ok()?;
        Some(Self(file, bytes))
    }
}

impl Drop for ReadLock {
    fn drop(&mut self) {
        // Closing the file would not do: a program that is being started has it too.
        let _ = sys::set_shared_lock(&self.0, self.1.clone(), false);
    }
}

/// Whether a connection has the database for itself. It may be writing to the file.
pub(super) fn is_exclusive(database: &File) -> io::Result<bool> {
    would_wait(database, SHARED, FlockType::ReadLock)
}

/// Whether the rollback journal is that of a living writer.
pub(super) fn is_reserved(database: &File) -> io::Result<bool> {
    would_wait(database, RESERVED, FlockType::ReadLock)
}

/// Whether any connection is open. Otherwise the index may be of any age.
pub(super) fn is_in_use(index: &File) -> io::Result<bool> {
    would_wait(index, IN_USE, FlockType::WriteLock)
}

fn would_wait(file: &File, bytes: Range<i64>, kind: FlockType) -> io::Result<bool> {
    let (start, length) = (bytes.start.cast_unsigned(), bytes.end.abs_diff(bytes.start));
    Ok(fcntl_getlk(file, &Flock { start, length, ..kind.into() })?.is_some())
}
