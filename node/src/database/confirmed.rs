//! The position that a primary has seen on its synchronous copies, kept across restarts of its agent and server.
//!
//! Without it, a primary that returns would report none, and hand over to a copy that was restored from an image.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use stead_proto::database::{Position, Record};

/// The file is overwritten in place, so all its versions have one length.
const FILE_BYTES: usize = 100;

pub(super) struct Confirmed {
    path: PathBuf,
    /// The cluster's identifier, the epoch, and the position.
    last: Option<(u64, u64, Position)>,
}

impl Confirmed {
    pub(super) fn load(path: PathBuf) -> Self {
        Self { last: fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()), path }
    }

    /// The highest position that this server has reported as the primary of `record`, including `now`.
    pub(super) fn raise(&mut self, record: &Record, now: Position) -> Position {
        let before = self
            .last
            .filter(|(system_id, epoch, _)| (*system_id, *epoch) == (record.system_id, record.epoch));
        if let Some((.., before)) = before.filter(|(.., before)| *before >= now) {
            return before;
        }
        let Position { timeline, lsn } = now;
        let text = format!("[{},{},[{timeline},{lsn}]]", record.system_id, record.epoch);
        self.last = Some((record.system_id, record.epoch, now));
        // It is not synced: commits would wait for that. An older position only protects less.
        let file = File::options().write(true).create(true).truncate(false).open(&self.path);
        let _ = file.and_then(|file| file.write_all_at(format!("{text:FILE_BYTES$}").as_bytes(), 0));
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::id::NodeId;

    #[test]
    fn a_position_outlives_the_agent_but_not_its_epoch() {
        let directory = tempfile::tempdir().unwrap();
        let raise = |epoch, lsn| {
            let mut confirmed = Confirmed::load(directory.path().join("main"));
            confirmed.raise(&Record::begin(epoch, NodeId(1), u64::MAX), Position { timeline: 1, lsn }).lsn
        };
        assert_eq!([raise(7, 70_000), raise(7, 0), raise(8, 5), raise(8, 0)], [70_000, 70_000, 5, 5]);
    }
}
