//! Monitors free disk space, so that a full disk does not stop the agent.
//!
//! New work is refused while work in progress still fits ([`HEADROOM_BYTES`]). When that space is gone too,
//! the reserve file is deleted, because opening sled, voting and compacting all need space. When space
//! returns, the reserve is restored first.
//!
//! **Invariant.** Nothing is written to sled with less than [`FLOOR_BYTES`] free, so it sees `ENOSPC` only in
//! a race with another process.

use super::{Space, StoreError};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

pub(super) const RESERVE_BYTES: u64 = 8 * 1024 * 1024;
/// With less free space, new work is refused.
pub(super) const HEADROOM_BYTES: u64 = 4 * 1024 * 1024;
/// With less free space, the reserve is released. If that is not enough, nothing is written.
pub(super) const FLOOR_BYTES: u64 = 1024 * 1024;

/// The free space in one directory's file system.
#[derive(Debug)]
pub(super) struct FreeSpace {
    dir: PathBuf,
    reserve: PathBuf,
    privileged: bool,
}

impl FreeSpace {
    pub(super) fn of(dir: &Path, reserve: PathBuf) -> Self {
        Self { dir: dir.to_path_buf(), reserve, privileged: rustix::process::geteuid().is_root() }
    }

    /// Bytes that this process may still write. Unlimited if unknown: sled then reports a full disk itself.
    fn free(&self) -> u64 {
        rustix::fs::statvfs(&self.dir).map_or(u64::MAX, |fs| {
            let blocks = if self.privileged { fs.f_bfree } else { fs.f_bavail };
            blocks.saturating_mul(fs.f_frsize)
        })
    }

    /// Whether `bytes` of new work fit.
    pub(super) fn space(&self, bytes: u64) -> Space {
        let enough = self.free() >= HEADROOM_BYTES.saturating_add(bytes) && self.reserve.exists();
        if enough { Space::Ok } else { Space::Full }
    }

    /// Ensures that sled has space, releasing the reserve if necessary.
    pub(super) fn ensure(&self) -> Result<(), StoreError> {
        if self.free() < FLOOR_BYTES {
            self.release_reserve();
        }
        if self.free() < FLOOR_BYTES { Err(StoreError::Full { dir: self.dir.clone() }) } else { Ok(()) }
    }

    pub(super) fn release_reserve(&self) {
        if fs::remove_file(&self.reserve).is_ok() {
            tracing::warn!(file = %self.reserve.display(), "the disk is full: using the reserved space");
        }
    }

    /// Recreates the reserve if that leaves enough free space.
    pub(super) fn restore_reserve(&self) {
        let complete = fs::metadata(&self.reserve).is_ok_and(|file| file.len() == RESERVE_BYTES);
        if complete || self.free() < RESERVE_BYTES + HEADROOM_BYTES + FLOOR_BYTES {
            return;
        }
        if self.build_reserve().is_err() {
            let _ = fs::remove_file(&self.reserve);
        }
    }

    pub(super) fn build_reserve(&self) -> Result<(), StoreError> {
        let io = |source| StoreError::io("reserve disk space", &self.reserve, source);
        let file = File::create(&self.reserve).map_err(io)?;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, RESERVE_BYTES)
            .map_err(|errno| io(errno.into()))?;
        file.sync_all().map_err(io)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_given_up_and_comes_back() {
        let dir = tempfile::tempdir().unwrap();
        let free_space = FreeSpace::of(dir.path(), dir.path().join("reserve"));
        assert_eq!(free_space.space(0), Space::Full);
        free_space.restore_reserve();
        assert_eq!(free_space.space(0), Space::Ok);
        assert_eq!(free_space.space(u64::MAX), Space::Full);
        free_space.release_reserve();
        assert_eq!(free_space.space(0), Space::Full);
        free_space.restore_reserve();
        assert_eq!(fs::metadata(dir.path().join("reserve")).unwrap().len(), RESERVE_BYTES);
    }
}
