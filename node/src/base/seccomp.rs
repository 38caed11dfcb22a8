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
const FOURTH_ARGUMENT: u32 = 40;
/// The first call of the x32 interface.
const X32: u32 = 0x4000_0000;
const DENY: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned();
const NOT_FOUND: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOENT.cast_unsigned();

/// What the loader and `sqlite3` need.
const FILE_CALLS: &[libc::c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_access,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_arch_prctl,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_open,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_stat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_unlink,
    libc::SYS_brk,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_close,
    libc::SYS_execve,
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    libc::SYS_fallocate,
    libc::SYS_fchmod,
    libc::SYS_fchown,
    libc::SYS_fcntl,
    libc::SYS_fdatasync,
    libc::SYS_fstat,
    libc::SYS_fsync,
    libc::SYS_ftruncate,
    libc::SYS_futex,
    libc::SYS_getcwd,
    libc::SYS_getegid,
    libc::SYS_geteuid,
    libc::SYS_getgid,
    libc::SYS_getpid,
    libc::SYS_getrandom,
    libc::SYS_gettimeofday,
    libc::SYS_getuid,
    libc::SYS_lseek,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_nanosleep,
    libc::SYS_openat,
    libc::SYS_pread64,
    libc::SYS_pwrite64,
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_restart_syscall,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_set_robust_list,
    libc::SYS_set_tid_address,
    libc::SYS_uname,
    libc::SYS_unlinkat,
    libc::SYS_write,
    libc::SYS_writev,
];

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

/// Allows only work with files: no socket, no second process, no signal.
///
/// `lstat` finds nothing. SQLite then takes each path as it is, and opens it with `O_NOFOLLOW`. So it follows no link that an
/// application has put in the place of a file, and reaches a directory by `/proc/self/cwd` without a right to those above it.
pub(crate) fn only_files() -> io::Result<Vec<libc::sock_filter>> {
    let mut rows = vec![
        (LOAD, ARCHITECTURE, 0, 0),
        (IF_EQUAL, AUDIT_ARCH.ok_or(io::ErrorKind::Unsupported)?, 1, 0),
        (RETURN, DENY, 0, 0),
        (LOAD, CALL, 0, 0),
        (IF_EQUAL, number(libc::SYS_newfstatat), 0, 5),
        (LOAD, FOURTH_ARGUMENT, 0, 0),
        (AND, libc::AT_SYMLINK_NOFOLLOW.cast_unsigned(), 0, 0),
        (IF_EQUAL, 0, 1, 0),
        (RETURN, NOT_FOUND, 0, 0),
        (RETURN, libc::SECCOMP_RET_ALLOW, 0, 0),
    ];
    #[cfg(target_arch = "x86_64")]
    rows.extend([(IF_EQUAL, number(libc::SYS_lstat), 0, 1), (RETURN, NOT_FOUND, 0, 0)]);
    for call in FILE_CALLS {
        rows.extend([(IF_EQUAL, number(*call), 0, 1), (RETURN, libc::SECCOMP_RET_ALLOW, 0, 0)]);
    }
    rows.push((RETURN, DENY, 0, 0));
    Ok(rows.into_iter().map(instruction).collect())
}

fn instructions<const N: usize>(rows: [Row; N]) -> [libc::sock_filter; N] {
    rows.map(instruction)
}

const fn instruction((code, k, jt, jf): Row) -> libc::sock_filter {
    libc::sock_filter { code, jt, jf, k }
}

fn number(call: libc::c_long) -> u32 {
    u32::try_from(call).expect("system calls have small numbers")
}
