//! File locks that limit a store to one process.
//!
//! A lock belongs to its open file. Child processes share all open files between fork and exec, and sled
//! closes in the background, so a released lock can stay held for some milliseconds. Locking therefore
//! retries before it reports the store as in use.

use super::StoreError;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a released lock may still appear held.
pub(super) const WAIT: Duration = Duration::from_secs(3);
/// How long to wait between two tries.
pub(super) const STEP: Duration = Duration::from_millis(10);

/// Locks a file or a directory for as long as the handle lives.
///
/// # Errors
/// [`StoreError::InUse`] if another process still has it after [`WAIT`].
pub(super) fn take(path: &Path) -> Result<File, StoreError> {
    let handle = File::open(path).map_err(|source| StoreError::io("open", path, source))?;
    let deadline = Instant::now() + WAIT;
    while rustix::fs::flock(&handle, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
        if Instant::now() >= deadline {
            return Err(StoreError::InUse { file: path.to_path_buf() });
        }
        std::thread::sleep(STEP);
    }
    Ok(handle)
}
