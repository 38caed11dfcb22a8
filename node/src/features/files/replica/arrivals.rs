//! The changes that this server has found, or has begun to take from a peer, since its index was stored.
//!
//! The index is large, and is stored only now and then. After a crash, each such file would look like a new change of this server, and
//! conflict with what another has done to it meanwhile. So each change is written to a log, and the first scan recognizes it.
//!
//! **Invariant.** An entry of the log counts only if the file is exactly as it says.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use stead_proto::codec;
use stead_proto::features::files::{Entry, FilePath};

use crate::base::replace;
use crate::transport::bulk::FRAME_BYTES_MAX;

/// With more, the index is stored.
const ENTRIES_MAX: usize = 50_000;

/// In the order of their arrival.
pub(super) type Entries = BTreeMap<FilePath, Vec<Entry>>;

pub(super) struct Arrivals {
    path: PathBuf,
    logged: Entries,
    count: usize,
}

impl Arrivals {
    pub(super) fn new(home: &Path) -> Self {
        Self { path: home.join("arrivals"), logged: Entries::new(), count: 0 }
    }

    /// What an earlier agent has logged, up to a write that was torn.
    pub(super) fn read(&self) -> Entries {
        let bytes = fs::read(&self.path).unwrap_or_default();
        let mut entries = Entries::new();
        let mut rest = bytes.as_slice();
        while let Some((length, after)) = rest.split_first_chunk()
            && let Some((frame, after)) = after.split_at_checked(u16::from_le_bytes(*length).into())
            && let Ok((path, entry)) = codec::decode::<(FilePath, Entry)>(frame, FRAME_BYTES_MAX)
        {
            entries.entry(path).or_default().push(entry);
            rest = after;
        }
        entries
    }

    pub(super) const fn is_full(&self) -> bool {
        self.count >= ENTRIES_MAX
    }

    /// Afterwards they are on the disk.
    pub(super) fn log<'a>(
        &mut self,
        changes: impl Iterator<Item = (&'a FilePath, &'a Entry)>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        for (path, entry) in changes {
            let logged = self.logged.entry(path.clone()).or_default();
            if logged.contains(entry) {
                continue;
            }
            let frame = codec::encode(&(path, entry), FRAME_BYTES_MAX).map_err(io::Error::other)?;
            bytes.extend(u16::try_from(frame.len()).map_err(io::Error::other)?.to_le_bytes());
            bytes.extend(frame);
            logged.push(entry.clone());
            self.count += 1;
        }
        if bytes.is_empty() {
            return Ok(());
        }
        let mut file = File::options().append(true).create(true).mode(replace::PRIVATE).open(&self.path)?;
        file.write_all(&bytes)?;
        file.sync_data()
    }

    /// Follows each write of the index.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        self.logged.clear();
        self.count = 0;
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(replace::PRIVATE)
            .open(&self.path)
            .map(drop)
    }
}
