//! A socket option for the flooder that no dependency offers.
//!
//! **Invariant.** All unsafe code of the flooder is here.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsFd, AsRawFd as _};

/// Makes a packet socket bypass the queueing discipline, and thus tc (packet(7)).
pub(super) fn bypass_tc(socket: impl AsFd) -> io::Result<()> {
    let on: libc::c_int = 1;
    let bytes = libc::socklen_t::try_from(size_of::<libc::c_int>()).unwrap_or(4);
    // SAFETY: the pointer and length describe `on`, which outlives the call; the descriptor is borrowed for it.
    let result = unsafe {
        libc::setsockopt(
            socket.as_fd().as_raw_fd(),
            libc::SOL_PACKET,
            libc::PACKET_QDISC_BYPASS,
            (&raw const on).cast(),
            bytes,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
