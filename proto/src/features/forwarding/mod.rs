//! Forwarding: every server accepts the visitors of a DNS endpoint, and passes them to a server that serves it.
//!
//! The core writes a [`Table`]. The forwarder, a process of its own, follows it and answers with its
//! [`Activity`]. Both are versioned like all frames, because a forwarder outlives the agent that started it.
//!
//! **Invariant.** A table only says where to try. The receiving server decides by its own [`Admission`], so a
//! stale table delays a connection, but never delivers it to a server that may not serve.

pub mod limits;
pub(crate) mod planner;
mod stream;
mod table;

pub use crate::roster::Contact;
pub use stream::{HEADER_BYTES, Header, is_replayable};
pub use table::{Admission, Route, Table, WEIGHT_MAX};

use crate::codec::versions::MeshVersion;
use crate::id::{NodeId, PublicKey};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// The first mesh version that can forward.
pub const SINCE: MeshVersion = MeshVersion(5);

/// The forwarding settings of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forward {
    pub serve: Serve,
    /// For a public port, the loopback port that takes its forwarded connections with a PROXY protocol header.
    pub proxy_protocol: BTreeMap<u16, u16>,
    /// How many connections one server forwards for one visitor at a time.
    pub visitor_connections_max: u32,
}

impl Default for Forward {
    fn default() -> Self {
        Self { serve: Serve::One, proxy_protocol: BTreeMap::new(), visitor_connections_max: 512 }
    }
}

/// Which servers serve an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Serve {
    /// The holder of the lease.
    One,
    /// Every healthy server. The holder only writes the DNS records and shows the holding page.
    All,
}

impl Serve {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::All => "all",
        }
    }
}

/// Everything that the core decides about forwarding on one node. Empty if the node forwards nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forwarding {
    pub table: Table,
    /// For each port, the percentage of new connections that go to the forwarder although the gate is open.
    pub diverted_percent: BTreeMap<u16, u8>,
    /// The addresses of peers that a name lists while this node is its holder. `None` while it cannot tell: the
    /// name then keeps those that it has.
    pub listed: Option<BTreeSet<IpAddr>>,
}

impl Forwarding {
    /// Whether visitors wait here for this server's own application. They then need the forwarder even if it has no peer.
    #[must_use]
    pub fn awaits_own_start(&self) -> bool {
        self.table.routes.iter().any(|(port, route)| {
            route.admission == Admission::WithLease
                && route.weights.is_empty()
                && self.diverted_percent.get(port) == Some(&100)
        })
    }
}

/// The state of a node's forwarder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwarderSeen {
    /// The forwarder's own key. It never has the key of the node.
    pub key: PublicKey,
    /// Its UDP port.
    pub port: u16,
    /// The addresses at which visitors reach the server.
    pub public: BTreeSet<IpAddr>,
    /// Why it does not work.
    pub problem: Option<String>,
    /// The peers with a working forwarder that it has not reached for some time. The core fills this in.
    pub unreachable: BTreeSet<NodeId>,
    pub activity: Activity,
}

/// What a forwarder tells its agent. Totals count from the forwarder's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The nodes whose forwarders it is connected to.
    pub connected: BTreeSet<NodeId>,
    /// Open connections, from visitors and from peers.
    pub open: u64,
    /// Visitors' connections that a server accepted.
    pub sent: u64,
    /// Connections that it delivered to the local application.
    pub received: u64,
    /// Visitors' connections that no server accepted in time.
    pub failed: u64,
    /// Connections that a limit refused or ended.
    pub limited: u64,
    /// Bytes in both directions.
    pub bytes: u64,
}
