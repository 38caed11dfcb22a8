//! Records the free space of this server's disks each hour, for a week.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use stead_proto::features::absence::forecast::{Disk, Reserve};
use stead_proto::id::NodeId;
use stead_proto::limits::DAY_MS;
use stead_proto::state::State;

use crate::base::{clock, replace};
use crate::features::database::DataDirectories;
use crate::features::{Context, blocking};

/// In the data directory. For each path, a list of [Unix ms, free bytes, free inodes], as JSON.
pub const FILE: &str = "disks.json";
const SAMPLE_EVERY: Duration = Duration::from_secs(3_600);
const KEPT_MS: u64 = 7 * DAY_MS;
/// More than a week of hours, in case the clock stands still.
const SAMPLES_MAX: usize = 200;
const USUAL_PATHS: [&str; 8] =
    ["/", "/var", "/var/log", "/var/lib/postgresql", "/var/lib/mysql", "/var/lib/docker", "/srv", "/home"];

type Samples = BTreeMap<String, Vec<(u64, u64, Option<u64>)>>;

pub(crate) async fn run(context: Context) {
    loop {
        tokio::time::sleep(SAMPLE_EVERY).await;
        let data_dir = context.data_dir.clone();
        let paths = paths(&data_dir, &context.state(), context.me).await;
        let stored = blocking(move || {
            let text = serde_json::to_vec(&until_now(&data_dir, paths))?;
            replace::file(&data_dir.join(FILE), replace::PRIVATE, text.as_slice())
        });
        if let Err(why) = stored.await {
            tracing::debug!(%why, "cannot record the free space of the disks");
        }
    }
}

/// Blocks.
pub(crate) fn forecast(data_dir: &Path, paths: Vec<String>) -> Vec<Disk> {
    let disk = |(path, samples): (String, Vec<(u64, u64, Option<u64>)>)| {
        let bytes = Vec::from_iter(samples.iter().map(|(at, bytes, _)| (*at, *bytes)));
        let inodes: Option<Vec<_>> = samples.iter().map(|(at, _, inodes)| Some((*at, (*inodes)?))).collect();
        Disk { path, bytes: Reserve::of(&bytes), inodes: inodes.as_deref().map(Reserve::of) }
    };
    until_now(data_dir, paths).into_iter().map(disk).collect()
}

/// The stored samples and a new one, for one path on each file system.
fn until_now(data_dir: &Path, paths: Vec<String>) -> Samples {
    let mut stored: Samples = crate::base::disk::read_json(&data_dir.join(FILE)).unwrap_or_default();
    let (now, mut devices, mut all) = (clock::unix_ms(), BTreeSet::new(), Samples::new());
    for path in paths {
        let (Ok(metadata), Ok(disk)) = (std::fs::metadata(&path), rustix::fs::statvfs(&path)) else {
            continue;
        };
        if !devices.insert(metadata.dev()) {
            continue;
        }
        let mut samples = stored.remove(&path).unwrap_or_default();
        samples.retain(|(at, ..)| (now.saturating_sub(KEPT_MS)..now).contains(at));
        samples.drain(..samples.len().saturating_sub(SAMPLES_MAX));
        samples.push((
            now,
            disk.f_bavail.saturating_mul(disk.f_frsize),
            (disk.f_files > 0).then_some(disk.f_favail),
        ));
        all.insert(path, samples);
    }
    all
}

/// The directories whose disks matter on this server.
pub(crate) async fn paths(data_dir: &Path, state: &State, me: NodeId) -> Vec<String> {
    let mut paths = Vec::from(USUAL_PATHS.map(String::from));
    paths.push(data_dir.display().to_string());
    paths.extend(state.site.files.values().map(|spec| spec.path.clone()));
    paths.extend(state.site.backups.values().map(|spec| spec.directory.clone()));
    let mut databases = DataDirectories::default();
    databases.look_up(state, me).await;
    paths.extend(databases.existing().map(|path| path.display().to_string()));
    paths
}
