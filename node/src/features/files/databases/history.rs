//! Earlier states of a database, where only root can change them. Each is named by the time at which it began on this server.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use stead_proto::features::files::history::{KEEP_EVERY_MS, surplus};

use super::snapshot::Snapshot;
use crate::base::clock;
use crate::base::disk::{ensure_room, free_bytes};
use crate::base::replace;

/// It takes at most one part in so many of the room that it shares with everything else.
const SHARE: usize = 4;
const NAME: &str = "%Y-%m-%dT%H%M%S%.3fZ";

pub(super) struct History {
    pub(super) directory: PathBuf,
    pub(super) extension: &'static str,
}

/// Adds one state at a time. Unless somebody waits for it, the copy of a large database holds nothing up.
#[derive(Default)]
pub(super) struct Keeper(Option<JoinHandle<()>>);

impl Keeper {
    pub(super) fn is_busy(&self) -> bool {
        self.0.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// A history without room must not stop the copying.
    pub(super) fn begin(&mut self, history: History, snapshot: Arc<Snapshot>, since_unix_ms: u64) {
        self.wait();
        let directory = history.directory.clone();
        let report = move |error: io::Error| {
            tracing::debug!(directory = %directory.display(), %error, "cannot keep an earlier state");
        };
        let (thread, in_thread) = (thread::Builder::new().name("stead-history".into()), report.clone());
        let keep = move || history.keep(&snapshot, since_unix_ms).unwrap_or_else(in_thread);
        self.0 = thread.spawn(keep).map_err(report).ok();
    }

    pub(super) fn wait(&mut self) {
        let Some(thread) = self.0.take() else { return };
        if thread.join().is_err() {
            tracing::warn!("an earlier state of a database was not kept, because its thread has panicked");
        }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.wait();
    }
}

impl History {
    /// The oldest first.
    pub(super) fn times(&self) -> Vec<u64> {
        let time = |entry: fs::DirEntry| {
            let time = jiff::civil::DateTime::strptime(NAME, entry.path().file_stem()?.to_str()?).ok()?;
            u64::try_from(jiff::tz::Offset::UTC.to_timestamp(time).ok()?.as_millisecond()).ok()
        };
        let mut times =
            Vec::from_iter(fs::read_dir(&self.directory).into_iter().flatten().flatten().filter_map(time));
        times.sort_unstable();
        times
    }

    /// Whether the state that is about to end should be kept as a matter of course.
    pub(super) fn is_due(&self) -> bool {
        self.times().last().is_none_or(|last| clock::unix_ms().abs_diff(*last) >= KEEP_EVERY_MS)
    }

    pub(super) fn keep(&self, snapshot: &Snapshot, since_unix_ms: u64) -> io::Result<()> {
        if self.path(since_unix_ms).exists() {
            return Ok(());
        }
        fs::create_dir_all(&self.directory)?;
        ensure_room(&File::open(&self.directory)?, snapshot.bytes)?;
        let mut file = &snapshot.file;
        file.rewind()?;
        replace::private_file(&self.path(since_unix_ms), file)?;
        let mut times = self.times();
        let more = usize::try_from(free_bytes(&self.directory).unwrap_or_default() / snapshot.bytes.max(1));
        let room = more.unwrap_or(usize::MAX).saturating_add(times.len()) / SHARE;
        while let Some(time) = surplus(&times, room, clock::unix_ms()) {
            fs::remove_file(self.path(time))?;
            times.retain(|other| *other != time);
        }
        Ok(())
    }

    /// Deletes the oldest states for as long as the disk is tight: the site needs the room more than its past.
    pub(super) fn give_way_while(&self, is_tight: impl Fn() -> bool) {
        if !is_tight() {
            return;
        }
        for time in self.times() {
            let path = self.path(time);
            if fs::remove_file(&path).is_ok() {
                tracing::info!(path = %path.display(), "deleted an earlier state, because the disk is nearly full");
            }
            if !is_tight() {
                return;
            }
        }
    }

    pub(super) fn path(&self, unix_ms: u64) -> PathBuf {
        let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        self.directory.join(format!("{}.{}", time.unwrap_or_default().strftime(NAME), self.extension))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_tight_disk_the_oldest_states_go_first() {
        let directory = tempfile::tempdir().unwrap();
        let history = History { directory: directory.path().into(), extension: "tar" };
        for time in [1_000, 2_000, 3_000] {
            fs::write(history.path(time), "").unwrap();
        }

        history.give_way_while(|| history.times().len() > 1);

        assert_eq!(history.times(), [3_000]);
    }
}
