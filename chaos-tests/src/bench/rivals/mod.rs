//! What most people put in front of one address, struck by the same blows as stead, in the same lab, seen by the same visitor.
//!
//! **Invariant.** Nothing is tuned against a rival: its daemon is Debian's, its configuration the one that its manual shows.

mod asker;
mod etcd;
mod keepalived;

use stead_proto::time::Span;

pub use asker::Asker;
pub use etcd::Etcd;
pub use keepalived::{Adverts, Keepalived, is_installed};

use crate::failover::Scenario;

/// What happens to the server that answers for the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blow {
    /// It is gone: cable and processes.
    HostLost,
    /// The other servers do not reach it; visitors do.
    CutFromPeers,
    /// The daemon stands still (SIGSTOP), and its kernel answers on.
    Frozen,
}

impl Blow {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::HostLost, Self::CutFromPeers, Self::Frozen];

    /// In words.
    #[must_use]
    pub const fn what(self) -> &'static str {
        match self {
            Self::HostLost => "the server is lost",
            Self::CutFromPeers => "the others cannot reach it, visitors can",
            Self::Frozen => "its daemon stands still",
        }
    }

    /// The same, played to stead.
    #[must_use]
    pub const fn scenario(self) -> Scenario {
        match self {
            Self::HostLost => Scenario::HostLostFollowing,
            Self::CutFromPeers => Scenario::PartitionOfNodes,
            Self::Frozen => Scenario::AgentStopped,
        }
    }
}

/// What came of a blow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Struck {
    /// The longest time in which visitors were not served, until what was broken is mended.
    pub outage: Span,
    /// For how long two servers answered for the address.
    pub both: Span,
}
