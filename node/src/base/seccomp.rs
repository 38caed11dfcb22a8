//! The system call filters (seccomp(2)) of processes that handle what other machines send.

use std::io;

// Instructions of classic BPF.
const LOAD: u16 = 0x20;
const AND: u16 = 0x54;
const IF_EQUAL: u16 = 0x15;
const IF_AT_LEAST: u16 = 0x35;
const RETURN: u16 = 0x06;
// Offsets in `struct seccomp_data`.
const CALL: u32 = 0;
const ARCHITECTURE: u32 = 4;
const FAMILY: u32 = 16;
const KIND: u32 = 24;
const PROTOCOL: u32 = 32;
/// The first call of the x32 interface.
const X32: u32 = 0x4000_0000;
const DENY: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned();

/// `AUDIT_ARCH_*` of linux/audit.h.
const AUDIT_ARCH: Option<u32> = if cfg!(target_arch = "x86_64") {
    Some(0xc000_003e)
} else if cfg!(target_arch = "aarch64") {
    Some(0xc000_00b7)
} else {
    None
};

/// The instruction, its operand, and how many rows to skip if true and if false.
type Row = (u16, u32, u8, u8);

/// Denies new sockets other than TCP, new programs and io_uring.
pub(crate) fn only_tcp_sockets() -> io::Result<[libc::sock_filter; 19]> {
    Ok(instructions([
        (LOAD, ARCHITECTURE, 0, 0),
        (IF_EQUAL, AUDIT_ARCH.ok_or(io::ErrorKind::Unsupported)?, 0, 16),
        (LOAD, CALL, 0, 0),
        (IF_AT_LEAST, X32, 14, 0),
        (IF_EQUAL, number(libc::SYS_execve), 13, 0),
        (IF_EQUAL, number(libc::SYS_execveat), 12, 0),
        (IF_EQUAL, number(libc::SYS_io_uring_setup), 11, 0),
        (IF_EQUAL, number(libc::SYS_socket), 0, 9),
        (LOAD, FAMILY, 0, 0),
        (IF_EQUAL, libc::AF_INET.cast_unsigned(), 1, 0),
        (IF_EQUAL, libc::AF_INET6.cast_unsigned(), 0, 7),
        (LOAD, KIND, 0, 0),
        (AND, 0xf, 0, 0),
        (IF_EQUAL, libc::SOCK_STREAM.cast_unsigned(), 0, 4),
        (LOAD, PROTOCOL, 0, 0),
        // The default of a stream is TCP.
        (IF_EQUAL, 0, 1, 0),
        (IF_EQUAL, libc::IPPROTO_TCP.cast_unsigned(), 0, 1),
        (RETURN, libc::SECCOMP_RET_ALLOW, 0, 0),
        (RETURN, DENY, 0, 0),
    ]))
}

/// Denies new sockets other than Unix ones, and io_uring. No process can leave its group, so one signal ends them
/// all. PostgreSQL insists on trying, so those calls seem to succeed.
pub(crate) fn only_unix_sockets() -> io::Result<[libc::sock_filter; 13]> {
    Ok(instructions([
        (LOAD, ARCHITECTURE, 0, 0),
        (IF_EQUAL, AUDIT_ARCH.ok_or(io::ErrorKind::Unsupported)?, 0, 10),
        (LOAD, CALL, 0, 0),
        (IF_AT_LEAST, X32, 8, 0),
        (IF_EQUAL, number(libc::SYS_io_uring_setup), 7, 0),
        (IF_EQUAL, number(libc::SYS_setsid), 5, 0),
        (IF_EQUAL, number(libc::SYS_setpgid), 4, 0),
        (IF_EQUAL, number(libc::SYS_socket), 0, 2),
        (LOAD, FAMILY, 0, 0),
        (IF_EQUAL, libc::AF_UNIX.cast_unsigned(), 0, 2),
        (RETURN, libc::SECCOMP_RET_ALLOW, 0, 0),
        (RETURN, libc::SECCOMP_RET_ERRNO, 0, 0),
        (RETURN, DENY, 0, 0),
    ]))
}

fn instructions<const N: usize>(rows: [Row; N]) -> [libc::sock_filter; N] {
    rows.map(|(code, k, jt, jf)| libc::sock_filter { code, jt, jf, k })
}

fn number(call: libc::c_long) -> u32 {
    u32::try_from(call).expect("system calls have small numbers")
}
