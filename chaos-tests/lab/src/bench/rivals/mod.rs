//! Runs keepalived and etcd for comparison, with the same lab, faults and visitor as stead.
//!
//! **Invariant.** The comparison is fair: each daemon is Debian's build, configured as in its manual.

mod arp_prober;
mod etcd;
mod keepalived;

use stead_proto::time::Span;

pub use arp_prober::ArpProber;
pub use etcd::Etcd;
pub use keepalived::{Adverts, Keepalived, is_installed};

use crate::failover::Scenario;

/// A fault of the server that has the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The link goes down and all processes are killed.
    HostLost,
    /// The other servers do not reach it; visitors do.
    CutFromPeers,
    /// The daemon is paused (SIGSTOP), but its kernel keeps answering.
    Frozen,
}

impl Fault {
    pub const ALL: [Self; 3] = [Self::HostLost, Self::CutFromPeers, Self::Frozen];

    /// The label in tables and charts.
    #[must_use]
    pub const fn what(self) -> &'static str {
        match self {
            Self::HostLost => "the server is lost",
            Self::CutFromPeers => "the others cannot reach it, visitors can",
            Self::Frozen => "its daemon stands still",
        }
    }

    /// The equivalent scenario for stead.
    #[must_use]
    pub const fn scenario(self) -> Scenario {
        match self {
            Self::HostLost => Scenario::HostLostFollowing,
            Self::CutFromPeers => Scenario::PartitionOfNodes,
            Self::Frozen => Scenario::AgentStopped,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultResult {
    /// The longest outage before the repair.
    pub outage: Span,
    /// For how long two servers answered for the address.
    pub both: Span,
}
