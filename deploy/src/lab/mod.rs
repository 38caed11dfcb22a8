//! The lab: simulates a mesh's servers as network namespaces on this machine.
//!
//! A switch (a bridge) connects one namespace per node and one for a visitor. All are anonymous: they exist
//! only while a process holds them open or runs in them. The lab provides directed cuts, link impairment,
//! node processes, a tap that records which node answered for an address, and a visitor that measures
//! outages. `stead demo` and the chaos tests use it. It needs root, or [`user_namespace::enter_if_needed`].
//!
//! **Invariant.** Nothing outlives the lab's process, however it ends: no interface, namespace, mount or
//! node. Nothing is pinned to a file, and every node dies with its parent.
//!
//! Deliberately absent: external programs (`ip`, `tc`, `nft`), and any traffic with the machine's own
//! network.

pub mod error;
pub mod fault;
mod filter;
mod frame;
pub mod impairment;
pub mod malware;
pub mod namespace;
pub mod outage;
pub mod overlap;
mod place;
pub mod process;
mod ready;
mod relay;
mod route;
pub mod sample_site;
pub mod stamped;
pub mod tap;
pub mod topology;
pub mod user_namespace;
pub mod visitor;

pub use error::LabError;
pub use place::LabHost;
pub use topology::{Family, Lab, Topology};

use rustix::time::{ClockId, Timespec, clock_gettime};
use stead_proto::time::Instant;

/// The clock for all measurements: `CLOCK_BOOTTIME`. The agents and the lease gate use it too, so tap
/// records, visits and agent logs are comparable.
#[must_use]
pub fn now() -> Instant {
    Instant::from_ns(nanoseconds(clock_gettime(ClockId::Boottime)))
}

/// The clock of the kernel's packet timestamps.
fn now_real_ns() -> u64 {
    nanoseconds(clock_gettime(ClockId::Realtime))
}

fn nanoseconds(time: Timespec) -> u64 {
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(u64::try_from(time.tv_nsec).unwrap_or(0))
}
