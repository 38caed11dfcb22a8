//! What the lease gate shares with its BPF and nftables backends: settings, methods and errors.

use crate::vip::rtnl::RtnlError;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

/// Addresses that one gate can hold.
pub const ADDRESSES_MAX: usize = 64;

/// The gate's fallback level: how the kernel enforces a lease, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FallbackLevel {
    /// BPF on a pinned tcx link (Linux 6.6).
    Tcx,
    /// BPF as a clsact filter (Linux 5.8).
    Clsact,
    /// nft set elements with a timeout on the netdev hooks (Linux 5.16 and the `nft` program).
    Nft,
    /// Nothing but the lifetime of the address itself, in whole seconds.
    Lifetime,
}

impl FallbackLevel {
    /// Best first.
    pub const ALL: [Self; 4] = [Self::Tcx, Self::Clsact, Self::Nft, Self::Lifetime];

    /// How long an address may stay open after its expiry. Leases must allow for this.
    ///
    /// This is a bound except for `Lifetime`, where it is the typical value (rounding up to a second, plus a
    /// check every second). The kernel expires addresses in a *deferrable* work item (`net/ipv4/devinet.c`),
    /// which an idle CPU may delay by seconds.
    #[must_use]
    pub const fn slack_ms(self) -> u64 {
        match self {
            Self::Tcx | Self::Clsact => 1,
            Self::Nft => 100,
            Self::Lifetime => 2_400,
        }
    }

    /// The drawback of this level compared with the best one.
    pub(super) const fn cost(self) -> &'static str {
        match self {
            Self::Tcx => "nothing is lost",
            Self::Clsact => "another program may remove the filter by flushing tc filters",
            Self::Nft => {
                "takeovers wait 100 ms longer, an agent frozen mid-renewal may overrun, and VLAN-tagged \
                 frames are not gated"
            }
            Self::Lifetime => {
                "a takeover waits 2.4 s longer, and when an agent dies or is stopped two nodes may answer for a \
                 moment; install nftables on Linux 5.16 or later"
            }
        }
    }
}

impl fmt::Display for FallbackLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcx => "BPF (tcx)",
            Self::Clsact => "BPF (clsact)",
            Self::Nft => "nft timeouts",
            Self::Lifetime => "address lifetimes",
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub enum GateError {
    #[error("this node has no lease gate")]
    Absent,
    /// The uplink cannot be gated at all.
    #[error("cannot install the lease gate on interface {ifindex}: {source}")]
    Uplink { ifindex: u32, source: RtnlError },
    /// The instance is not a plain file name.
    #[error("invalid gate name {0:?}: use at most 64 letters, digits, '-' and '_'")]
    Instance(String),
    /// The address is not gated; [`watch`](super::gate::PacketGate::watch) comes first.
    #[error("{0} is not gated: watch it first")]
    NotWatched(IpAddr),
    #[error("the gate is full: at most {ADDRESSES_MAX} addresses")]
    Full,
    #[error("the kernel refused to {doing} {address}: {source}")]
    Map {
        /// The operation, as a verb phrase.
        doing: &'static str,
        address: IpAddr,
        source: aya::maps::MapError,
    },
    /// This level cannot gate ports.
    #[error("this endpoint needs a BPF gate to close its ports, but the gate uses {0}: see `stead doctor`")]
    Ports(FallbackLevel),
    /// nft failed; the address closes by itself when its element runs out.
    #[error("nft: {0}; the address closes by itself at its last expiry, check `nft list ruleset`")]
    Nft(super::NftError),
    /// The nft helper does not keep up; the address closes by itself at its last expiry.
    #[error("the nft helper is busy; the address closes by itself at its last expiry")]
    Busy,
    #[error(
        "a part of the gate remains ({0}); it blocks its addresses until it is removed or the host restarts"
    )]
    Remains(super::KernelError),
    #[error("cannot close {address} by removing it: {source}")]
    Remove { address: IpAddr, source: RtnlError },
}

#[derive(Clone, Debug)]
pub struct GateConfig {
    /// The interface that carries the addresses' traffic.
    pub uplink_ifindex: u32,
    /// Distinguishes this agent's gate from those of other meshes or lab nodes on the same machine.
    pub instance: String,
    /// Addresses to gate from the first moment, closed unless an earlier run left an unexpired lease.
    pub addresses: Vec<IpAddr>,
    /// A file for the IDs of the gate's BPF programs. It must not survive a reboot.
    pub notes: Option<PathBuf>,
    /// The best level to try; `None` tries all.
    pub wanted: Option<FallbackLevel>,
}
