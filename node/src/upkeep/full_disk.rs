//! During an absence, tells the core when the disk of a database or of the site's files is full.
//!
//! The store notices that only for its own directory, and only once the space that is reserved for root is gone too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use stead_proto::id::NodeId;
use stead_proto::mesh::UpkeepEvent;
use stead_proto::state::State;

use super::{Context, blocking};
use crate::database::data_directories;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// How often the directories of the databases are looked up.
const FIND_EVERY: Duration = Duration::from_secs(60);
/// One file of PostgreSQL's log, and a few inodes.
const FREE_MIN: (u64, u64) = (16 << 20, 16);
/// A full disk needs this many times as much, so that one deleted file does not end the wait for a rebuild.
const RECOVERY_FACTOR: u64 = 4;

/// The directories that the site writes to on this server.
#[derive(Debug, Default)]
struct Directories {
    all: BTreeSet<PathBuf>,
    /// The version of the site, and the time of the last lookup.
    found: Option<(u64, Instant)>,
}

pub(super) async fn run(mut context: Context) {
    let (mut directories, mut was_full) = (Directories::default(), false);
    loop {
        let state = context.state_where(|state| was_full || state.absence.is_some()).await;
        let factor = if was_full { RECOVERY_FACTOR } else { 1 };
        directories.update(&state, context.me).await;
        let paths = directories.all.clone();
        let check = move || Ok(paths.iter().any(|path| is_full(path, factor)));
        if blocking(check).await.is_ok_and(|is_full| is_full != was_full) {
            was_full = !was_full;
            context.report(UpkeepEvent::Full(was_full)).await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

impl Directories {
    /// A lookup may fail because the disk is full, so only a new site drops a directory.
    async fn update(&mut self, state: &State, me: NodeId) {
        match self.found.filter(|(version, _)| *version == state.site_version) {
            Some((_, at)) if at.elapsed() < FIND_EVERY => return,
            Some(_) => {}
            None => self.all.clear(),
        }
        self.found = Some((state.site_version, Instant::now()));
        let files = state.site.files.iter().filter(|(name, _)| state.files_servers(name).contains(&me));
        self.all.extend(files.map(|(_, spec)| PathBuf::from(&spec.path)));
        self.all.extend(data_directories(state, me).await);
    }
}

/// For an ordinary user. A file system without a limit on inodes shows none at all.
fn is_full(path: &Path, factor: u64) -> bool {
    let (bytes_min, inodes_min) = FREE_MIN;
    rustix::fs::statvfs(path).is_ok_and(|disk| {
        disk.f_bavail.saturating_mul(disk.f_frsize) < bytes_min * factor
            || disk.f_files > 0 && disk.f_favail < inodes_min * factor
    })
}
