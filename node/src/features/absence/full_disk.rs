//! Tells the core when the disk of a database or of the site's files is full.
//!
//! The store notices that only for its own directory, and only once the space that is reserved for root is gone too.

use std::path::Path;
use std::time::{Duration, Instant};

use stead_proto::mesh::Observation;
use stead_proto::state::State;

use crate::features::Context;
use crate::features::database::DataDirectories;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// How often the directories of the databases are looked up.
const FIND_EVERY: Duration = Duration::from_secs(60);
/// One file of PostgreSQL's log, and a few inodes.
const FREE_MIN: (u64, u64) = (16 << 20, 16);
/// A full disk needs this many times as much, so that one deleted file does not end the wait for a rebuild.
const RECOVERY_FACTOR: u64 = 4;

pub(crate) async fn run(mut context: Context) {
    let (me, mut databases, mut was_full) = (context.me, DataDirectories::default(), false);
    // The version of the site, and the time.
    let mut last_lookup: Option<(u64, Instant)> = None;
    loop {
        let has_data = |state: &State| !state.site.files.is_empty() || !state.site.databases.is_empty();
        let state = context.state_where(|state| was_full || (state.is_server(me) && has_data(state))).await;
        if last_lookup.is_none_or(|(version, at)| version != state.site_version || at.elapsed() >= FIND_EVERY)
        {
            last_lookup = Some((state.site_version, Instant::now()));
            databases.look_up(&state, me).await;
        }
        let (factor, databases) = (if was_full { RECOVERY_FACTOR } else { 1 }, databases.clone());
        let check = move || {
            let files = state.site.files.iter().filter(|(name, _)| state.files_servers(name).contains(&me));
            let files = files.map(|(_, spec)| Path::new(&spec.path));
            databases.existing().chain(files).any(|path| is_full(path, factor))
        };
        if tokio::task::spawn_blocking(check).await.is_ok_and(|is_full| is_full != was_full) {
            was_full = !was_full;
            context.publish(Observation::FullDisk(was_full)).await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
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
