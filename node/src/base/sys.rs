//! System calls and kernel structures for which no dependency has a safe wrapper.
//!
//! **Invariant.** All of the crate's unsafe code is here, and each block has a safety argument.
#![allow(unsafe_code)]

use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use socket2::SockAddr;
use std::{
    io,
    ops::Range,
    os::fd::{AsFd, AsRawFd as _, OwnedFd},
};
use tokio::io::{Interest, unix::AsyncFd};

#[doc(hidden)]
pub use super::{clock::now, random::number as random};

/// The priority of work that visitors do not wait for (nice(2)).
pub(crate) const BACKGROUND_NICENESS: i32 = 10;
/// `AF_PACKET` of `linux/socket.h`.
const AF_PACKET: u16 = 17;
/// Bytes of `struct sockaddr_ll` (`linux/if_packet.h`).
const SOCKADDR_LL_BYTES: usize = 20;

/// Lets the calling thread yield to the agent's other work and to the application.
pub(crate) fn lower_thread_priority() {
    // On Linux, this concerns only the thread. Any process may lower its priority.
    let _ = rustix::process::nice(BACKGROUND_NICENESS);
}

/// For a thread that has [lowered](lower_thread_priority) its priority. Without the right to raise it, it stays low.
pub(crate) fn with_normal_priority<T>(work: impl FnOnce() -> T) -> T {
    let is_raised = rustix::process::nice(-BACKGROUND_NICENESS).is_ok();
    let result = work();
    if is_raised {
        lower_thread_priority();
    }
    result
}

/// The address of a packet socket (packet(7)): one interface, one ethertype.
#[must_use]
pub fn packet_address(ifindex: u32, ethertype: u16) -> SockAddr {
    let mut raw = [0u8; SOCKADDR_LL_BYTES];
    let fields =
        AF_PACKET.to_ne_bytes().into_iter().chain(ethertype.to_be_bytes()).chain(ifindex.to_ne_bytes());
    for (slot, byte) in raw.iter_mut().zip(fields) {
        *slot = byte;
    }
    // SAFETY: the storage is valid, zeroed, larger than `raw` (128 bytes) and does not overlap it; the
    // length says how many bytes were written, and they form a complete `sockaddr_ll`.
    let (_, address) = unsafe {
        SockAddr::try_init(|storage, length| {
            core::ptr::copy_nonoverlapping(raw.as_ptr(), storage.cast::<u8>(), raw.len());
            *length = 20;
            Ok(())
        })
    }
    .expect("the closure cannot fail");
    address
}

/// From this size, glibc maps each allocation separately and unmaps it when it is freed (mallopt(3)).
#[cfg(target_env = "gnu")]
const MAPPED_FROM_BYTES: libc::c_int = 128 * 1024;

/// Makes all threads share one heap. By default glibc keeps up to eight per core, and none of them shrinks.
/// Call this before a second thread starts.
pub fn share_free_memory() {
    // SAFETY: it takes no pointer, and no other thread allocates yet.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
        // glibc raises this threshold dynamically unless it is set.
        libc::mallopt(libc::M_MMAP_THRESHOLD, MAPPED_FROM_BYTES);
    }
}

/// Returns freed memory to the system (glibc: malloc_trim(3)). Loading a BPF program temporarily needs ten
/// times the memory that it keeps.
pub fn give_back_memory() {
    // SAFETY: it takes no pointer, and locks the allocator's arenas by itself.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Gives the calling thread real-time priority (`SCHED_FIFO`, sched(7)). New threads do not inherit it.
///
/// # Errors
/// `EPERM` without `CAP_SYS_NICE`, `EINVAL` outside of 1 to 99.
pub fn become_realtime(priority: u8) -> io::Result<()> {
    // The kernel's `struct sched_param` is this one field.
    let parameters = libc::c_int::from(priority);
    let policy = libc::SCHED_FIFO | libc::SCHED_RESET_ON_FORK;
    // A raw system call: musl's wrapper always fails, and glibc's adds nothing.
    // SAFETY: thread 0 is the caller. The kernel reads one `int` through the pointer, which is valid until
    // the call returns, and writes no memory of this process.
    let result = unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const parameters) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes `command` start with a system service's defaults instead of the agent's settings: umask 022, no
/// blocked signals, and no protection from the OOM killer.
pub fn use_service_defaults(command: &mut tokio::process::Command) {
    const PROTECTION: &std::ffi::CStr = c"/proc/self/oom_score_adj";
    let settle = || {
        // SAFETY: between fork and exec only async-signal-safe functions may be called (signal-safety(7)), which all of these are.
        // The pointers are to a constant, to two bytes of one, and to a set that is on this stack.
        unsafe {
            libc::umask(0o022);
            let mut none = core::mem::zeroed::<libc::sigset_t>();
            libc::sigemptyset(&raw mut none);
            libc::sigprocmask(libc::SIG_SETMASK, &raw const none, core::ptr::null_mut());
            let file = libc::open(PROTECTION.as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
            if file >= 0 {
                libc::write(file, c"0".as_ptr().cast(), 1);
                libc::close(file);
            }
        }
        Ok(())
    };
    // SAFETY: `settle` allocates nothing, takes no lock and cannot panic.
    unsafe {
        command.pre_exec(settle);
    }
}

/// Registers a non-blocking descriptor for read readiness. Needs a tokio runtime.
pub fn await_reads(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` is open and keeps its number until it is dropped, and `AsyncFd` owns it.
    let registered = unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) };
    registered.map_err(|error| error.into_parts().1)
}

/// The process ID, if visible, and the user ID of the listener at the other end of a Unix socket.
///
/// # Errors
/// Those of getsockopt(2).
pub fn listener_of(socket: &impl AsFd) -> io::Result<(Option<u32>, u32)> {
    let mut peer = libc::ucred { pid: 0, uid: 0, gid: 0 };
    let mut size: libc::socklen_t = size_of::<libc::ucred>().try_into().map_err(io::Error::other)?;
    let fd = socket.as_fd().as_raw_fd();
    // SAFETY: the pointers describe `peer` and `size`, which outlive the call.
    let result = unsafe {
        libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_PEERCRED, (&raw mut peer).cast(), &raw mut size)
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok((u32::try_from(peer.pid).ok().filter(|pid| *pid != 0), peer.uid))
}

/// The tcx attach points, from `enum bpf_attach_type` in `linux/bpf.h`.
pub const TCX_INGRESS: u32 = 46;
pub const TCX_EGRESS: u32 = 47;

/// `BPF_PROG_QUERY` of `linux/bpf.h`.
const BPF_PROG_QUERY: libc::c_int = 16;
/// The kernel's `BPF_MPROG_MAX`.
const PROGRAMS_MAX: usize = 64;

/// The `query` of `union bpf_attr` (`linux/bpf.h`), as far as tcx needs it; the rest is zero.
#[derive(Default)]
#[repr(C)]
struct ProgramQuery {
    ifindex: u32,
    attach_type: u32,
    query_flags: u32,
    attach_flags: u32,
    program_ids: u64,
    count: u32,
    reserved: u32,
    program_flags: u64,
    link_ids: u64,
    link_flags: u64,
    revision: u64,
}

/// The IDs of all programs at this attach point. Needs only `CAP_NET_ADMIN`; aya's `query_tcx` also opens
/// each program, which needs `CAP_SYS_ADMIN`.
///
/// # Errors
/// Those of bpf(2).
pub fn attached_programs(ifindex: u32, attach_type: u32) -> io::Result<Vec<u32>> {
    let mut ids = vec![0_u32; PROGRAMS_MAX];
    let mut query = ProgramQuery { ifindex, attach_type, ..ProgramQuery::default() };
    query.program_ids = u64::try_from(ids.as_mut_ptr().expose_provenance()).map_err(io::Error::other)?;
    query.count = u32::try_from(ids.len()).map_err(io::Error::other)?;
    // SAFETY: `query` has the kernel's layout, and its size is passed. The kernel writes to it, and at most
    // `count` IDs to `program_ids`, which points into `ids`. Both outlive the call.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, BPF_PROG_QUERY, &raw mut query, size_of::<ProgramQuery>()) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    ids.truncate(usize::try_from(query.count).map_err(io::Error::other)?);
    Ok(ids)
}

/// False only if the kernel says that it does not know tcx. Its version does not tell, because distributions add
/// features to old kernels.
#[must_use]
pub fn has_tcx() -> bool {
    const LOOPBACK_IFINDEX: u32 = 1;
    let asked = attached_programs(LOOPBACK_IFINDEX, TCX_INGRESS);
    !asked.is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL))
}

/// Denies this thread new sockets other than TCP, new programs and io_uring, for good.
///
/// # Errors
/// Without `no_new_privs`, or on another architecture than x86-64 and ARM64.
pub fn allow_only_tcp_sockets() -> io::Result<()> {
    install_filter(&mut super::seccomp::only_tcp_sockets()?)
}

/// Makes `command` start without a network, and unable to gain privileges or to leave its process group.
pub(crate) fn confine(command: &mut tokio::process::Command) -> io::Result<()> {
    let mut filter = super::seccomp::only_unix_sockets()?;
    let install = move || {
        rustix::thread::set_no_new_privs(true)?;
        install_filter(&mut filter)
    };
    // SAFETY: `install` makes two system calls. It allocates nothing, takes no lock and cannot panic.
    unsafe {
        command.pre_exec(install);
    }
    Ok(())
}

/// All that a program keeps of the agent's rights.
pub(crate) struct Sandbox {
    /// It starts there.
    pub(crate) directory: std::fs::File,
    pub(crate) user: Uid,
    pub(crate) group: Gid,
    pub(crate) other_groups: Vec<Gid>,
    /// Only root keeps any.
    pub(crate) capabilities: CapabilitySet,
    /// The rules of landlock(7), if the kernel has that.
    pub(crate) paths: Option<OwnedFd>,
    pub(crate) filter: Vec<libc::sock_filter>,
}

/// Makes `command` start in a sandbox. An agent that is not root keeps its user.
pub(crate) fn start_in(mut sandbox: Sandbox, command: &mut tokio::process::Command) {
    let enter = move || {
        let Sandbox { user, group, capabilities: kept, .. } = sandbox;
        rustix::process::fchdir(&sandbox.directory)?;
        if rustix::process::geteuid().is_root() {
            thread::set_thread_groups(&sandbox.other_groups)?;
            thread::set_thread_res_gid(group, group, group)?;
            thread::set_thread_res_uid(user, user, user)?;
        }
        let kept = kept & thread::capabilities(None)?.permitted;
        let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() };
        thread::set_capabilities(None, sets)?;
        // This also keeps `execve` from giving root its capabilities back.
        thread::set_no_new_privs(true)?;
        if let Some(paths) = &sandbox.paths {
            // SAFETY: it takes an open descriptor and a number, and touches no memory.
            if unsafe { libc::syscall(libc::SYS_landlock_restrict_self, paths.as_raw_fd(), 0) } != 0 {
                return Err(io::Error::last_os_error());
            }
        }
        install_filter(&mut sandbox.filter)
    };
    // SAFETY: `enter` only makes system calls. It allocates nothing, takes no lock and cannot panic.
    unsafe {
        command.pre_exec(enter);
    }
}

/// Takes or releases a shared lock on some bytes, without waiting. Unlike a traditional one, it belongs to this open file,
/// and outlasts the closing of others (`F_OFD_SETLK` of fcntl(2)).
pub(crate) fn set_shared_lock(file: &impl AsFd, bytes: Range<i64>, is_held: bool) -> io::Result<()> {
    // SAFETY: `struct flock` consists of numbers, and zero means "from the start of the file".
    let mut lock = unsafe { core::mem::zeroed::<libc::flock>() };
    lock.l_type =
        (if is_held { libc::F_RDLCK } else { libc::F_UNLCK }).try_into().map_err(io::Error::other)?;
    (lock.l_start, lock.l_len) = (bytes.start, bytes.end - bytes.start);
    // SAFETY: the kernel reads `lock`, which outlives the call.
    let result = unsafe { libc::fcntl(file.as_fd().as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Runs `work` with the file permissions of a user and a group, on this thread alone (setfsuid(2)). Unlike a change of
/// the real user, this does not let that user send signals to the agent. Without root, nothing changes. A call within
/// another one for the same user costs nothing, so a loop can switch once.
pub(crate) fn with_file_rights_of<T>((user, group): (u32, u32), work: impl FnOnce() -> T) -> io::Result<T> {
    thread_local! {
        static SWITCHED_TO: std::cell::Cell<Option<(u32, u32)>> = const { std::cell::Cell::new(None) };
    }
    struct Restore((u32, u32), Option<(u32, u32)>);
    impl Drop for Restore {
        fn drop(&mut self) {
            set_file_ids(self.0);
            SWITCHED_TO.set(self.1);
        }
    }
    if SWITCHED_TO.get() == Some((user, group)) || !rustix::process::geteuid().is_root() {
        return Ok(work());
    }
    let _restore = Restore(set_file_ids((user, group)), SWITCHED_TO.replace(Some((user, group))));
    // A failure shows only in the result of the next call.
    if set_file_ids((user, group)) != (user, group) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(work())
}

/// Moves the calling thread, and the programs that it starts, into an empty network namespace.
pub(crate) fn enter_new_network() -> io::Result<()> {
    // SAFETY: unlike a table of descriptors, a network namespace is nothing that the other threads rely on sharing.
    Ok(unsafe { thread::unshare_unsafe(thread::UnshareFlags::NEWNET) }?)
}

/// Makes an interface whose IP packets are read from and written to the file, which does not block. It ends with the file.
pub(crate) fn open_tun(name: &str) -> io::Result<std::fs::File> {
    /// `struct ifreq` of `linux/if.h`, with its flags.
    #[repr(C, align(8))]
    struct Request {
        name: [u8; libc::IFNAMSIZ],
        flags: u16,
        rest: [u8; 22],
    }
    let flags = u16::try_from(libc::IFF_TUN | libc::IFF_NO_PI).expect("the flags have 16 bits");
    let mut request = Request { name: [0; libc::IFNAMSIZ], flags, rest: [0; 22] };
    let room = request.name.get_mut(..name.len()).filter(|_| name.len() < libc::IFNAMSIZ);
    room.ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(name.as_bytes());
    let access = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::CLOEXEC;
    let device = rustix::fs::open("/dev/net/tun", access, rustix::fs::Mode::empty())?;
    // SAFETY: the call reads and writes the 40 bytes of `request`, which has the kernel's layout and outlives it.
    if unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(device.into())
}

/// Returns the user and the group that the thread had before.
fn set_file_ids((user, group): (u32, u32)) -> (u32, u32) {
    // SAFETY: both calls take a number, and touch no memory.
    let (group, user) = unsafe { (libc::setfsgid(group), libc::setfsuid(user)) };
    (user.cast_unsigned(), group.cast_unsigned())
}

fn install_filter(filter: &mut [libc::sock_filter]) -> io::Result<()> {
    let len = u16::try_from(filter.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let program = libc::sock_fprog { len, filter: filter.as_mut_ptr() };
    // SAFETY: `program` describes `filter`. Both outlive the call, which copies them and writes to neither.
    let result =
        unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Protocol, Socket, Type};

    #[test]
    fn a_filtered_thread_gets_only_tcp_sockets_and_starts_no_program() {
        let filtered = std::thread::spawn(|| {
            rustix::thread::set_no_new_privs(true).unwrap();
            super::allow_only_tcp_sockets().unwrap();
            Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).unwrap();
            tokio::net::TcpSocket::new_v6().or_else(|_| tokio::net::TcpSocket::new_v4()).unwrap();
            for (domain, kind, protocol) in [
                (Domain::IPV4, Type::RAW, Some(Protocol::TCP)),
                (Domain::IPV6, Type::DGRAM, None),
                (Domain::IPV4, Type::STREAM, Some(Protocol::MPTCP)),
                (Domain::PACKET, Type::RAW, None),
                (Domain::UNIX, Type::STREAM, None),
            ] {
                assert_eq!(
                    Socket::new(domain, kind, protocol).unwrap_err().raw_os_error(),
                    Some(libc::EPERM)
                );
            }
            assert!(std::process::Command::new("/bin/true").status().is_err());
        });
        filtered.join().unwrap();
    }
}
