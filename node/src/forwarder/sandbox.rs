//! Gives up root.
//!
//! The forwarder keeps only `CAP_NET_RAW`, to connect from a visitor's address. A seccomp filter denies it the
//! raw sockets that this capability would allow, and the firewall rules in `kernel/divert.rs` let it connect
//! only to the site's ports on this host.

use crate::kernel::divert::FORWARDER_USER;
use rustix::process::{Gid, Resource, Rlimit, Uid, getrlimit, setrlimit};
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use std::io;
use stead_proto::forward::limits::CONNECTIONS_MAX;

/// The last bound on memory, far above what the other limits allow. Beyond it the process ends, and is restarted.
const MEMORY_BYTES_MAX: u64 = 512 << 20;

/// The process must have one thread.
pub(super) fn enter() -> io::Result<()> {
    thread::set_name(c"stead-forwarder")?;
    let exactly = |limit: u64| Rlimit { current: Some(limit), maximum: Some(limit) };
    // A container may forbid raising the hard limit.
    let allowed = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, exactly(u64::from(CONNECTIONS_MAX) + 64))
        .or_else(|_| setrlimit(Resource::Nofile, Rlimit { current: allowed, maximum: allowed }))?;
    setrlimit(Resource::Data, exactly(MEMORY_BYTES_MAX))?;

    let (user, group) = (Uid::from_raw(FORWARDER_USER), Gid::from_raw(FORWARDER_USER));
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&[])?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;
    let kept = CapabilitySet::NET_RAW;
    thread::set_capabilities(
        None,
        CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() },
    )?;
    thread::set_no_new_privs(true)?;
    crate::sys::allow_only_tcp_sockets()
}
