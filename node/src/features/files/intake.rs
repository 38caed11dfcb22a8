//! The limits on what a directory takes from a peer, and the record of what it has taken.
//!
//! **Invariant.** A peer beyond its quota holds up no other. The first filling of a directory is neither limited nor recorded, because
//! those files are not that peer's changes.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use stead_proto::features::files::spec::Intake;
use stead_proto::features::files::{Content, FilePath, directories_above};
use stead_proto::id::NodeId;

use super::journal::{Journal, Line};
use super::trash::{Trash, make_directory};
use crate::base::clock;
use crate::base::disk::total_and_free_bytes;

/// What each change costs besides its content: an inode, a block and a line of the journal.
pub(super) const CHANGE_BYTES: u64 = 4_096;

pub(super) struct Receiver {
    pub(super) rules: Intake,
    pub(super) trash: Trash,
    /// Exists until the directory has caught up with a peer.
    filling: PathBuf,
    journal: Mutex<Journal>,
}

/// A change that is within its sender's quota.
pub(super) struct Admitted {
    line: Line,
    /// Where the replaced content goes.
    place: Option<PathBuf>,
    is_filling: bool,
}

impl Receiver {
    pub(super) fn new(rules: Intake, home: &Path) -> Self {
        Self {
            rules,
            trash: Trash(home.join("trash")),
            filling: home.join("filling"),
            journal: Mutex::default(),
        }
    }

    pub(super) fn begin_filling(&self) -> io::Result<()> {
        make_directory(&self.trash.0)?;
        File::create(&self.filling).map(drop)
    }

    pub(super) fn end_filling(&self) {
        // Usually it has ended long ago.
        let _ = fs::remove_file(&self.filling);
    }

    /// Fails if the change from `old` to `new` in `directory` exceeds the quota. A deletion never does.
    pub(super) fn admit(
        &self,
        from: NodeId,
        directory: &Path,
        path: &FilePath,
        [old, new]: [Option<Content>; 2],
    ) -> io::Result<Admitted> {
        let (now, is_filling, mut journal) = (clock::unix_ms(), self.filling.exists(), self.journal());
        let mut line =
            Line::new(now, from, path, [old, new].map(|content| content.map(|content| content.hash)));
        if is_filling && old.is_none() {
            return Ok(Admitted { line, place: None, is_filling });
        }
        let (used_bytes, first) =
            (journal.used_bytes(&self.trash, from, now), self.trash.first_place(now, path));
        // A file may have had the name of one of its directories today, or the reverse.
        line.is_first = first.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let is_worth_keeping = !journal.is_repeat(&line) && self.trash.has_spare_room();
        let later = old.filter(|_| is_worth_keeping).map(|old| self.trash.later_place(now, old.hash));
        let freed_bytes = old.filter(|_| !line.is_first).map_or(0, |old| old.bytes);
        line.cost_bytes =
            new.map_or(0, |new| new.bytes.saturating_sub(freed_bytes)).saturating_add(CHANGE_BYTES);
        line.cost_bytes = line.cost_bytes.saturating_add(bytes_of_new_directories(directory, path));
        let quota_bytes =
            self.rules.quota_bytes(total_and_free_bytes(directory).map_or(u64::MAX, |[total, _]| total));
        if new.is_some() && !is_filling && used_bytes.saturating_add(line.cost_bytes) > quota_bytes {
            return Err(over_quota(quota_bytes));
        }
        Ok(Admitted { place: if line.is_first { Some(first) } else { later }, line, is_filling })
    }

    /// Comes before the old file is replaced.
    pub(super) fn keep(&self, admitted: &Admitted, old: File) -> io::Result<()> {
        admitted.place.as_ref().map_or(Ok(()), |place| self.trash.keep_at(place, old))
    }

    pub(super) fn record(&self, admitted: Admitted) -> io::Result<()> {
        if admitted.is_filling { Ok(()) } else { self.journal().append(&self.trash, admitted.line) }
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn over_quota(quota_bytes: u64) -> io::Error {
    let quota_mb = quota_bytes / 1_000_000;
    io::Error::other(format!("it may add {quota_mb} MB a day. If these files are yours, raise `quota`"))
}

/// One empty file can bring 500 directories with it.
fn bytes_of_new_directories(top: &Path, path: &FilePath) -> u64 {
    let is_directory = |inner: &&[u8]| {
        top.join(OsStr::from_bytes(inner)).symlink_metadata().is_ok_and(|found| found.is_dir())
    };
    directories_above(path.as_bytes()).skip_while(is_directory).map(|_| CHANGE_BYTES).sum()
}
