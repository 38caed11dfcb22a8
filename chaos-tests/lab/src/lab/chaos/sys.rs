//! Creates a private mount namespace.
#![allow(unsafe_code)]

use rustix::thread::UnshareFlags;

/// Gives the calling thread, and all that it starts from now on, a mount namespace of its own.
pub(super) fn own_mounts() -> rustix::io::Result<()> {
    // SAFETY: only CLONE_NEWNS is passed; file descriptors stay shared, which is what `unshare_unsafe` asks of its
    // caller.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) }
}
