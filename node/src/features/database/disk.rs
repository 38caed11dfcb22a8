//! What root reads in a data directory, and the processes that work in it.
//!
//! **Invariant.** Only small regular files are read, because the database's user controls every path.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use stead_proto::features::database::{Data, Survey};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::error::Error;
use super::program::print;

const FILE_BYTES_MAX: u64 = 4_096;
/// How long a clean shutdown gets.
const STOP_WITHIN: Duration = Duration::from_secs(15);
const KILL_WITHIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);
/// Prints a directory's size, and whether it has the file of an unlogged table. Files come and go meanwhile, so errors
/// mean nothing.
const MEASURE: &str = r#"
[ -z "$(find "$0/base" -name '*_init' | head -n 1)" ] && unlogged=false || unlogged=true
echo "[$(($(du -sxk "$0" | cut -f 1) * 1024)), $unlogged]""#;

/// Those with one of these names whose working directory is `data`.
pub(super) struct Processes<'a> {
    pub(super) data: &'a Path,
    pub(super) names: [&'static str; 2],
}

impl Processes<'_> {
    pub(super) fn all(&self) -> Vec<Pid> {
        let pid = |entry: fs::DirEntry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
        fs::read_dir("/proc")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(pid)
            .filter(|pid| self.has(*pid))
            .collect()
    }

    pub(super) fn has(&self, pid: Pid) -> bool {
        let process = Path::new("/proc").join(pid.as_raw_nonzero().to_string());
        let place = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let is_inside = place(&process.join("cwd")).is_some_and(|cwd| Some(cwd) == place(self.data));
        is_inside && read_text(&process.join("comm")).is_some_and(|name| self.names.contains(&name.trim()))
    }

    /// Asks one process to shut down, and waits for that. Follow with [`Self::kill`].
    pub(super) async fn stop(&self, pid: Pid, signal: Signal) {
        let _ = kill_process(pid, signal);
        until(STOP_WITHIN, || !self.has(pid)).await;
    }

    /// Sends the signals in turn, until no process is left.
    pub(super) async fn kill(&self, signals: &[Signal]) -> Result<(), Error> {
        for signal in signals {
            for pid in self.all() {
                let _ = kill_process(pid, *signal);
            }
            if until(KILL_WITHIN, || self.all().is_empty()).await {
                return Ok(());
            }
        }
        Err(Error::Timeout)
    }
}

/// The state of a directory in which no database was found.
pub(super) fn without_database(data: &Path) -> Result<Data, Error> {
    match fs::read_dir(data).map(|mut entries| entries.next()) {
        Ok(Some(_)) => Ok(Data::Unknown),
        Ok(None) => Ok(Data::Missing),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Data::Missing),
        Err(source) => Err(Error::File { path: data.into(), source }),
    }
}

/// `shell` is a `sh` of the database's user, which finds the directory `data` at `seen_at`.
pub(super) async fn survey(
    data: &Path,
    found: Data,
    mut shell: Command,
    seen_at: &Path,
) -> Result<Survey, Error> {
    let parent = data.parent().unwrap_or(data);
    let disk = rustix::fs::statvfs(parent).map_err(|error| Error::at(parent)(error.into()))?;
    let (bytes, has_unlogged_tables) = match found {
        Data::Missing => (None, false),
        Data::Damaged | Data::Unknown => (Some(0), false),
        Data::Present { .. } => {
            serde_json::from_str(&print(shell.args(["-c", MEASURE]).arg(seen_at)).await?)?
        }
    };
    Ok(Survey { bytes, free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize), has_unlogged_tables })
}

pub(super) fn read_text(path: &Path) -> Option<String> {
    String::from_utf8(read(path)?).ok()
}

pub(super) fn read(path: &Path) -> Option<Vec<u8>> {
    read_up_to(path, FILE_BYTES_MAX)
}

pub(super) fn read_up_to(path: &Path, bytes_max: u64) -> Option<Vec<u8>> {
    let file =
        OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path).ok()?;
    let mut bytes = Vec::new();
    file.metadata().ok().filter(fs::Metadata::is_file)?;
    file.take(bytes_max).read_to_end(&mut bytes).ok().map(|_| bytes)
}

/// Polls for the end of processes that are not the agent's children. Returns whether it came in time.
pub(super) async fn until(within: Duration, is_done: impl Fn() -> bool) -> bool {
    let polling = async {
        while !is_done() {
            sleep(POLL).await;
        }
    };
    timeout(within, polling).await.is_ok()
}
