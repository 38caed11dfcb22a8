//! During an absence, tells the core when the disk of a database or of the site's files is full.
//!
//! The store notices that only for its own directory, and only once the space that is reserved for root is gone too.

use std::time::Duration;

use stead_proto::id::NodeId;
use stead_proto::mesh::UpkeepEvent;
use stead_proto::site::database::{Engine, Installation};
use stead_proto::state::State;

use super::{Context, blocking};

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// One file of PostgreSQL's log, and a few inodes.
const FREE_MIN: (u64, u64) = (16 << 20, 16);
/// A full disk needs this many times as much, so that one deleted file does not end the wait for a rebuild.
const RECOVERY_FACTOR: u64 = 4;

pub(super) async fn run(mut context: Context) {
    let (me, mut was_full) = (context.me, false);
    loop {
        let state = context.state_where(|state| was_full || state.absence.is_some()).await;
        let factor = if was_full { RECOVERY_FACTOR } else { 1 };
        let check = move || Ok(paths(&state, me).into_iter().any(|path| is_full(path, factor)));
        if blocking(check).await.is_ok_and(|is_full| is_full != was_full) {
            was_full = !was_full;
            context.report(UpkeepEvent::Full(was_full)).await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Those that the site writes to on this server.
fn paths(state: &State, me: NodeId) -> Vec<&str> {
    let databases =
        state.site.databases.iter().filter(|(name, _)| state.database_servers(name).contains(&me));
    let databases = databases.map(|(_, spec)| match (&spec.installation, spec.engine()) {
        (Installation::Directory { data, .. }, _) => data.as_str(),
        (Installation::Container(_), _) => "/var/lib/docker",
        (Installation::Unit(_) | Installation::MySql, Engine::Postgres) => "/var/lib/postgresql",
        (Installation::Unit(_) | Installation::MySql, Engine::MariaDb) => "/var/lib/mysql",
    });
    let files = state.site.files.iter().filter(|(name, _)| state.files_servers(name).contains(&me));
    databases.chain(files.map(|(_, spec)| spec.path.as_str())).collect()
}

/// For an ordinary user. A file system without a limit on inodes shows none at all.
fn is_full(path: &str, factor: u64) -> bool {
    let (bytes_min, inodes_min) = FREE_MIN;
    rustix::fs::statvfs(path).is_ok_and(|disk| {
        disk.f_bavail.saturating_mul(disk.f_frsize) < bytes_min * factor
            || disk.f_files > 0 && disk.f_favail < inodes_min * factor
    })
}
