//! The room that backups and copies of files leave on a disk, which the site and the agent's store share.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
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
    /// A file that nobody has written for so long [is settled](Self::is_settled).
    pub(crate) const SETTLES_AFTER: Duration = Duration::from_millis(22);

    pub(crate) fn of(file: &Metadata) -> Self {
        let changed_ns = file.ctime().saturating_mul(1_000_000_000).saturating_add(file.ctime_nsec());
        Self { inode: file.ino(), bytes: file.len(), changed_ns }
    }

    pub(crate) const fn inode(self) -> u64 {
        self.inode
    }

    pub(crate) fn changed_unix_ms(self) -> u64 {
        (self.changed_ns / 1_000_000).try_into().unwrap_or(0)
    }

    /// Whether any change after the kernel's tick at this time would show. It is true sooner than [`Self::is_settled`].
    #[cfg(target_os = "linux")]
    pub(crate) const fn is_before(self, tick: rustix::time::Timespec) -> bool {
        self.changed_ns < tick.tv_sec.saturating_mul(1_000_000_000).saturating_add(tick.tv_nsec)
    }

    /// Whether any further change would show. The kernel's times have a resolution of up to 10 ms.
    pub(crate) fn is_settled(self, now_unix_ms: u64) -> bool {
        u64::try_from(self.changed_ns / 1_000_000).is_ok_and(|changed_ms| {
            Duration::from_millis(now_unix_ms.abs_diff(changed_ms)) >= Self::SETTLES_AFTER
        })
    }
}

/// `None` if the file is missing or damaged.
pub(crate) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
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

/// Whether the disk of `path` has less room than stead leaves to the site.
pub(crate) fn is_tight(path: &Path) -> bool {
    let room = File::open(path).and_then(|file| ensure_room(&file, 0));
    room.is_err_and(|error| error.kind() == io::ErrorKind::StorageFull)
}

/// The free bytes on the disk of `path`, or `None` if that cannot be told.
pub(crate) fn free_bytes(path: &Path) -> Option<u64> {
    total_and_free_bytes(path).map(|[_, free]| free)
}

/// Fails if another user could put a link into a directory above `path`, and so have this process write elsewhere.
pub(crate) fn ensure_own_parents(path: &Path) -> io::Result<()> {
    let me = rustix::process::geteuid().as_raw();
    let real = path.ancestors().skip(1).find_map(|above| above.canonicalize().ok()).unwrap_or_default();
    // In a sticky directory such as /tmp, others cannot replace an entry, but they can make one that is missing.
    let is_own = |above: &Path, file: Metadata| {
        let next = path.ancestors().chain(real.ancestors()).find(|below| below.parent() == Some(above));
        let is_taken = file.mode() & 0o1000 != 0 && next.is_some_and(|next| next != path && next.exists());
        [0, me].contains(&file.uid()) && (file.is_symlink() || file.mode() & 0o002 == 0 || is_taken)
    };
    let mut parents = path.ancestors().skip(1).chain(real.ancestors());
    match parents.find(|above| above.symlink_metadata().is_ok_and(|file| !is_own(above, file))) {
        Some(above) => Err(io::Error::other(format!(
            "not only root can write to {}. Give it to root, or choose another path",
            above.display()
        ))),
        None => Ok(()),
    }
}

/// For a large file that was just written up to `end`. Linux then begins to store it, so the sync at the end has little left to wait for.
#[cfg(target_os = "linux")]
pub(crate) fn start_write_back(file: &File, end: u64) {
    const WRITE_BACK_BYTES: u64 = 2 << 20;
    if let Some(start) =
        end.checked_sub(WRITE_BACK_BYTES).filter(|start| start.is_multiple_of(WRITE_BACK_BYTES))
    {
        let _ =
            rustix::fs::fadvise(file, start, WRITE_BACK_BYTES.try_into().ok(), rustix::fs::Advice::DontNeed);
    }
}

/// The size of the disk of `path`, and how much of it is free.
pub(crate) fn total_and_free_bytes(path: &Path) -> Option<[u64; 2]> {
    let disk = rustix::fs::statvfs(path).ok()?;
    Some([disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize)))
}

/// Removes trees that another user has written. `rm` follows no link, and copes with any depth.
pub(crate) fn remove_command(paths: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new("rm");
    command.args(["-rf", "--one-file-system", "--"]).args(paths);
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    #[test]
    fn a_path_below_a_directory_that_others_can_write_is_refused_also_through_a_link() {
        let top = tempfile::tempdir().unwrap();
        let (open, link) = (top.path().join("open"), top.path().join("link"));
        std::fs::create_dir_all(open.join("own")).unwrap();
        symlink(open.join("own"), &link).unwrap();
        let paths = [open.join("files"), link.join("new/files")];
        assert!(paths.iter().all(|path| ensure_own_parents(path).is_ok()));
        std::fs::set_permissions(&open, std::fs::Permissions::from_mode(0o777)).unwrap();
        assert!(paths.iter().all(|path| ensure_own_parents(path).is_err()));
        std::fs::set_permissions(&open, std::fs::Permissions::from_mode(0o1777)).unwrap();
        assert!(ensure_own_parents(&open.join("own/files")).is_ok());
        assert!(
            ["files", "own", "new/files"].iter().all(|path| ensure_own_parents(&open.join(path)).is_err())
        );
    }
}
