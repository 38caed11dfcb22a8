//! Gives up root.
//!
//! A seccomp filter allows only TCP sockets from then on, so `CAP_NET_RAW` gives no raw ones.

use super::explain;
use rustix::process::{Gid, Resource, Rlimit, Uid, getrlimit, setrlimit};
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use std::ffi::CStr;
use std::io;
use stead_proto::features::forwarding::limits::CONNECTIONS_MAX;

/// The last bound on memory, far above what the other limits allow. Beyond it the process ends, and is restarted.
const MEMORY_BYTES_MAX: u64 = 512 << 20;

/// The process must have one thread.
pub(crate) fn enter(name: &CStr, user: u32, kept: CapabilitySet) -> io::Result<()> {
    give_up_root(name, user, kept)?;
    crate::base::sys::allow_only_tcp_sockets().map_err(explain("restrict its system calls".into()))
}

/// The same without the filter.
pub(crate) fn give_up_root(name: &CStr, user: u32, kept: CapabilitySet) -> io::Result<()> {
    restrict(name, user, kept).map_err(explain("give up root".into()))
}

fn restrict(name: &CStr, user: u32, kept: CapabilitySet) -> io::Result<()> {
    thread::set_name(name)?;
    let exactly = |limit: u64| Rlimit { current: Some(limit), maximum: Some(limit) };
    // A container may forbid raising the hard limit.
    let allowed = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, exactly(u64::from(CONNECTIONS_MAX) + 64))
        .or_else(|_| setrlimit(Resource::Nofile, Rlimit { current: allowed, maximum: allowed }))?;
    setrlimit(Resource::Data, exactly(MEMORY_BYTES_MAX))?;

    let (user, group) = (Uid::from_raw(user), Gid::from_raw(user));
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&[])?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;
    thread::set_capabilities(
        None,
        CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() },
    )?;
    Ok(thread::set_no_new_privs(true)?)
}
