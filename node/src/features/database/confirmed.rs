//! The file that keeps a keeper's [`Confirmed`] across restarts of its agent and server.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use stead_proto::features::database::Confirmed;

/// The file is overwritten in place, so all its versions have one length.
const FILE_BYTES: usize = 160;

pub(super) struct ConfirmedFile {
    path: PathBuf,
    pub(super) last: Confirmed,
}

impl ConfirmedFile {
    pub(super) fn load(path: PathBuf) -> Self {
        let last = crate::base::disk::read_json(&path);
        Self { last: last.unwrap_or_default(), path }
    }

    /// It is not synced: commits would wait for that. An older position only protects less.
    pub(super) fn store(&mut self, confirmed: Confirmed) {
        if std::mem::replace(&mut self.last, confirmed) != confirmed {
            let text = serde_json::to_string(&confirmed).unwrap_or_default();
            let file = File::options().write(true).create(true).truncate(false).open(&self.path);
            let _ = file.and_then(|file| file.write_all_at(format!("{text:FILE_BYTES$}").as_bytes(), 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_position_replaces_the_longest() {
        let directory = tempfile::tempdir().unwrap();
        let load = || ConfirmedFile::load(directory.path().join("main"));
        for number in [u64::MAX, 1] {
            let text = format!("[{number},{number},[{},{number}]]", u32::MAX);
            let confirmed = serde_json::from_str(&text).unwrap();
            load().store(confirmed);
            assert_eq!(load().last, confirmed);
        }
    }
}
