//! The one system call that the standard library lacks.
#![allow(unsafe_code, reason = "an ioctl")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

/// Makes a TUN device, which lasts as long as the file. Each read and write is one IP packet.
pub(super) fn open_tun(name: &str) -> io::Result<File> {
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;
    let flags = i16::try_from(libc::IFF_TUN | libc::IFF_NO_PI).map_err(io::Error::other)?;
    let mut request = Vec::from(name);
    request.resize(libc::IFNAMSIZ, 0);
    request.extend(flags.to_ne_bytes());
    request.resize(size_of::<libc::ifreq>(), 0);
    // SAFETY: the kernel reads and writes one `ifreq`, and the buffer has that size.
    if unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(file)
}
