//! What the lease gate shares with its BPF and nftables backends: settings, methods and errors.

use crate::vip::rtnl::RtnlError;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

/// Addresses that one gate can hold.
pub const ADDRESSES_MAX: usize = 64;

/// How the kernel is made to enforce a lease, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rung {
    /// BPF on a pinned tcx link (Linux 6.6).
    Tcx,
    /// BPF as a clsact filter (Linux 5.8).
    Clsact,
    /// nft set elements with a timeout on the netdev hooks (Linux 5.16 and the `nft` program).
    Nft,
    /// Nothing but the lifetime of the address itself, in whole seconds.
    Lifetime,
}

impl Rung {
    /// All rungs, best first.
    pub const ALL: [Self; 4] = [Self::Tcx, Self::Clsact, Self::Nft, Self::Lifetime];

    /// How long after its expiry an address may still be heard. A lease has to allow for it.
    ///
    /// A bound at every rung but the last: there it is what one usually sees (rounding up to a second, and a
    /// check each second), but the kernel expires addresses from a *deferrable* work item
    /// (`net/ipv4/devinet.c`), which an idle processor may put off for seconds more.
    #[must_use]
    pub const fn slack_ms(self) -> u64 {
        match self {
            Self::Tcx | Self::Clsact => 1,
            Self::Nft => 100,
            Self::Lifetime => 2_400,
        }
    }

    /// What it costs to stand on this rung instead of the best one.
    pub(super) const fn cost(self) -> &'static str {
        match self {
            Self::Tcx => "nothing is lost",
            Self::Clsact => "another program may remove the filter by flushing tc filters",
            Self::Nft => {
                "takeovers wait 100 ms longer, an agent frozen amid a renewal may overrun, and VLAN-tagged \
                 frames are not seen"
            }
            Self::Lifetime => {
                "a takeover waits 2.4 s longer, and when an agent dies or is stopped two nodes may answer for a \
                 moment; install nftables on Linux 5.16 or later"
            }
        }
    }
}

impl fmt::Display for Rung {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcx => "BPF (tcx)",
            Self::Clsact => "BPF (clsact)",
            Self::Nft => "nft timeouts",
            Self::Lifetime => "address lifetimes",
        })
    }
}

/// What a gate could not do.
#[derive(Debug, thiserror::Error)]
pub enum GateError {
    /// The uplink cannot be gated at all.
    #[error("no gate on interface {ifindex}: {source}")]
    Uplink {
        /// The interface asked for.
        ifindex: u32,
        /// What the kernel said.
        source: RtnlError,
    },
    /// The instance is not a plain file name.
    #[error("{0:?} cannot name a gate: use letters, digits, '-' and '_', at most 64 of them")]
    Instance(String),
    /// The address is not gated; [`watch`](super::gate::PacketGate::watch) comes first.
    #[error("{0} is not gated: watch it first")]
    NotWatched(IpAddr),
    /// No room for another address.
    #[error("the gate is full: at most {ADDRESSES_MAX} addresses")]
    Full,
    /// The kernel refused a map operation.
    #[error("the kernel refused to {doing} {address}: {source}")]
    Map {
        /// What was tried.
        doing: &'static str,
        /// For which address.
        address: IpAddr,
        /// What the kernel said.
        source: aya::maps::MapError,
    },
    /// It cannot guard ports.
    #[error(
        "a gate of {0} guards whole addresses alone, and an endpoint that is found by name needs a gate of BPF: see `stead doctor`"
    )]
    Ports(Rung),
    /// nft failed; the address closes by itself when its element runs out.
    #[error("nft: {0}; the address closes by itself at its last expiry, check `nft list ruleset`")]
    Nft(String),
    /// The nft helper does not keep up; the address closes by itself at its last expiry.
    #[error("the nft helper is busy; the address closes by itself at its last expiry")]
    Busy,
    /// Something of the gate could not be removed from the kernel.
    #[error(
        "a part of the gate remains ({0}); it keeps its addresses silent until it is removed or the host restarts"
    )]
    Remains(String),
    /// The address could not be taken off its interface.
    #[error("cannot close {address} by removing it: {source}")]
    Remove {
        /// The address that is still there.
        address: IpAddr,
        /// What the kernel said.
        source: RtnlError,
    },
}

/// What to gate.
#[derive(Clone, Debug)]
pub struct GateConfig {
    /// The interface that the addresses are heard on.
    pub uplink_ifindex: u32,
    /// Tells this agent's gate from that of another mesh, or another lab node, on the same machine.
    pub instance: String,
    /// Addresses to gate from the first moment, closed unless an earlier run left an unexpired lease.
    pub addresses: Vec<IpAddr>,
    /// A file that is gone after a boot, to know again which programs are the gate's.
    pub notes: Option<PathBuf>,
    /// The best rung to try; the best there is if `None`.
    pub wanted: Option<Rung>,
}
