//! The room that backups and copies of files leave on a disk, which the site and the agent's store share.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tokio::process::Command;

use serde::{Deserialize, Serialize};

use stead_proto::limits;

/// Unit tests also run on small disks.
const FREE_BYTES_MIN: u64 = if cfg!(test) { 0 } else { limits::FREE_BYTES_MIN };
const FREE_INODES_MIN: u64 = if cfg!(test) { 0 } else { limits::FREE_INODES_MIN };

/// An error of the file system in words, with the remedy if there is a usual one.
pub(crate) fn explain(error: &io::Error) -> String {
    use rustix::io::Errno;
    let remedy = match Errno::from_io_error(error) {
        Some(Errno::NOSPC | Errno::DQUOT) => ". Free some space on that disk",
        Some(Errno::ROFS) => {
            ". Add the directory to ReadWritePaths with `systemctl edit stead`, or check the disk"
        }
        Some(Errno::ACCESS | Errno::PERM) => ". Check the owner and the mode, also of the directories above",
        Some(Errno::IO) => ". The disk may be failing: see `journalctl -k`",
        Some(_) | None => "",
    };
    let text = error.to_string();
    format!("{}{remedy}", text.split(" (os error").next().unwrap_or_default())
}

/// What tells that a file has changed, without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stamp {
    inode: u64,
    bytes: u64,
    /// The time of the last change of content or attributes, in Unix nanoseconds. No program can set it.
    changed_ns: i64,
}

impl Stamp {
    pub(crate) fn of(file: &Metadata) -> Self {
        let changed_ns = file.ctime().saturating_mul(1_000_000_000).saturating_add(file.ctime_nsec());
        Self { inode: file.ino(), bytes: file.len(), changed_ns }
    }

    /// Whether any further change would show. The kernel's times have a resolution of up to 10 ms.
    pub(crate) fn is_settled(self, now_unix_ms: u64) -> bool {
        u64::try_from(self.changed_ns / 1_000_000)
            .is_ok_and(|changed_ms| now_unix_ms.abs_diff(changed_ms) > 20)
    }
}

/// Fails unless so many bytes can be added to the disk of `file`.
pub(crate) fn ensure_room(file: &File, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    // Some file systems have no fixed number of inodes.
    let has_inodes = disk.f_files == 0 || disk.f_favail.checked_sub(FREE_INODES_MIN).is_some();
    if !has_inodes || disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN.saturating_add(bytes) {
        return Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "less than 1 GiB or 10,000 inodes would be free",
        ));
    }
    Ok(())
}

/// The free bytes on the disk of `path`, or `None` if that cannot be told.
pub(crate) fn free_bytes(path: &Path) -> Option<u64> {
    rustix::fs::statvfs(path).ok().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Removes trees that another user has written. `rm` follows no link, and copes with any depth.
pub(crate) fn remove_command(paths: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new("rm");
    command.args(["-rf", "--one-file-system", "--"]).args(paths);
    command
}
