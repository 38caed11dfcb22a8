//! Freezes the jobs' cgroups for a snapshot. The guard does that, for as long as the agent keeps a connection open.
//!
//! **Invariant.** No pause outlasts [`PAUSE_MAX`], whatever the agent does. If the guard dies, [`thaw`] runs after it.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

use super::place::{Place, remove};
use crate::base::disk::read_json;

/// Less than a health check waits by default.
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(250);
const SOCKET: &str = "pause";
/// Lists the cgroups that the guard has frozen.
const FROZEN: &str = "frozen.json";
const CGROUPS: &str = "/sys/fs/cgroup";
/// Beside slices: version 2 where both are mounted, and Docker without systemd.
const PARENTS: [&str; 2] = ["unified", "docker"];
const FREEZE: &str = "cgroup.freeze";

/// The jobs stand still until the result is dropped.
pub(super) fn request(place: &Place) -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(place.0.join(SOCKET))?;
    stream.set_read_timeout(Some(PAUSE_MAX))?;
    stream.read_exact(&mut [0])?;
    Ok(stream)
}

/// Ends only if the socket fails.
pub(super) async fn serve(place: &Place) -> io::Result<()> {
    let path = place.0.join(SOCKET);
    remove(&path)?;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let pause = async {
            freeze(place).await?;
            stream.write_all(&[0]).await?;
            stream.read(&mut [0]).await
        };
        // The agent sees the closed connection, and reports that.
        let _ = timeout(PAUSE_MAX, pause).await;
        thaw(place);
    }
}

pub(super) fn thaw(place: &Place) {
    // A cgroup that is gone needs nothing.
    for group in read_json::<Vec<PathBuf>>(&place.0.join(FROZEN)).unwrap_or_default() {
        let _ = fs::write(group.join(FREEZE), "0");
    }
    let _ = remove(&place.0.join(FROZEN));
}

/// Those of the jobs.
pub(super) fn processes(place: &Place) -> Vec<u32> {
    let (mut groups, mut all) = (cgroups(place), Vec::new());
    while let Some(group) = groups.pop() {
        all.extend(read(&group, "cgroup.procs").lines().filter_map(|line| line.parse::<u32>().ok()));
        groups.extend(children(&group));
    }
    all
}

/// What the operator has paused stays so.
async fn freeze(place: &Place) -> io::Result<()> {
    let mut groups = cgroups(place);
    groups.retain(|group| read(group, FREEZE).trim() == "0");
    if groups.is_empty() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    fs::write(place.0.join(FROZEN), serde_json::to_vec(&groups)?)?;
    for group in &groups {
        fs::write(group.join(FREEZE), "1")?;
    }
    while groups.iter().any(|group| read(group, "cgroup.events").contains("frozen 0")) {
        sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

/// Of the jobs that run. Asking systemd or Docker would take longer than a pause.
fn cgroups(place: &Place) -> Vec<PathBuf> {
    let (programs, mut parents, mut all) = (place.programs(), vec![PathBuf::from(CGROUPS)], Vec::new());
    while let Some(parent) = parents.pop() {
        for group in children(&parent) {
            let name = group.file_name().unwrap_or_default().to_string_lossy();
            if programs.has_cgroup(&name) {
                all.push(group);
            } else if name.ends_with(".slice") || PARENTS.contains(&&*name) {
                parents.push(group);
            }
        }
    }
    all
}

fn children(group: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

fn read(group: &Path, name: &str) -> String {
    fs::read_to_string(group.join(name)).unwrap_or_default()
}
