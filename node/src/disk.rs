//! The room that backups and copies of files leave on a disk, which the site and the agent's store share.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::process::Command;

use stead_proto::limits;

/// Unit tests also run on small disks.
const FREE_BYTES_MIN: u64 = if cfg!(test) { 0 } else { limits::FREE_BYTES_MIN };
const FREE_INODES_MIN: u64 = if cfg!(test) { 0 } else { limits::FREE_INODES_MIN };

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

/// Removes trees that another user has written. `rm` follows no link, and copes with any depth.
pub(crate) fn remove_command(paths: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new("rm");
    command.args(["-rf", "--one-file-system", "--"]).args(paths);
    command
}
