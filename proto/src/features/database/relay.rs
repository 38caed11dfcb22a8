//! What a relay is told. The relay is the process that leads database sessions from every server to the primary.
//!
//! **Invariant.** A relay outlives its agent, so later releases must write these types as this one does.

use super::bridge::Network;
use super::spec::Engine;
use crate::codec::versions::is_default;
use crate::id::NodeId;
use crate::roster::Contact;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec,
    vec::Vec,
};
use core::net::{Ipv4Addr, SocketAddrV4};
use serde::{Deserialize, Serialize};

/// The first packet of a session has at most this size in PostgreSQL.
pub const FIRST_PACKET_BYTES_MAX: usize = 10_000;
/// MariaDB speaks first, so a session cannot be told by its first packet. Copies use this address instead of 127.0.0.1.
pub const MARIADB_COPIES_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const ROLE_PREFIX: &str = "stead_";
/// PostgreSQL manual, "Message Formats": CancelRequest.
const CANCEL_CODE: [u8; 4] = 80_877_102_u32.to_be_bytes();

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayTable {
    /// The other servers. One without a contact keeps its last.
    pub peers: BTreeMap<NodeId, Option<Contact>>,
    /// By the port on 127.0.0.1.
    pub routes: BTreeMap<u16, RelayRoute>,
}

/// The sessions of a route end when its epoch changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayRoute {
    pub engine: Engine,
    pub primary: NodeId,
    pub epoch: u64,
    /// Only on the primary.
    pub target: Option<Target>,
    /// That of the database's container.
    #[serde(default, skip_serializing_if = "is_default")]
    pub network: Option<Network>,
    /// Whether the database's container may have published its usual port, so that the relay cannot listen there.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_published: bool,
}

/// An address at which a relay accepts sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    pub at: SocketAddrV4,
    /// The key in [`RelayTable::routes`].
    pub route: u16,
    /// Only MariaDB needs to be told.
    pub is_for_copies: bool,
    /// Only clients in this network are accepted. Containers of other networks can reach the address too.
    pub network: Option<Network>,
}

/// The local database server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub port: u16,
    /// The process that `access` is meant for. After a restart, nobody is admitted.
    pub pid: u32,
    pub access: Access,
}

/// Who may connect to the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub applications: bool,
    /// If a commit is cancelled while it waits for a copy, PostgreSQL reports success.
    pub cancels: bool,
    pub copies: BTreeSet<NodeId>,
    /// Before a switchover: the applications' open sessions stay, and new ones wait.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeps_sessions: bool,
    /// These servers may only receive the log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub quarantined: BTreeSet<NodeId>,
    /// The one server whose applications are admitted; `None` for all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub only_from: Option<NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayActivity {
    pub connected: BTreeSet<NodeId>,
    /// Open sessions of applications.
    pub sessions: u32,
    /// The ports on which it cannot listen.
    pub taken: BTreeSet<u16>,
}

/// Who opens a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// Also every session with TLS, which hides the role. The database checks its password.
    Application,
    Cancel,
    /// A copy that receives the log or the data directory.
    Copy(NodeId),
    /// A copy that runs SQL, as for a rewind.
    CopyWithSql(NodeId),
}

impl RelayTable {
    #[must_use]
    pub fn listeners(&self) -> BTreeSet<Listener> {
        self.routes.iter().flat_map(|(port, route)| route.listeners(*port)).collect()
    }
}

impl RelayRoute {
    fn listeners(&self, route: u16) -> Vec<Listener> {
        let network = self.network;
        let listener = |address, port, is_for_copies, network| Listener {
            at: SocketAddrV4::new(address, port),
            route,
            is_for_copies,
            network,
        };
        let mut all = vec![listener(Ipv4Addr::LOCALHOST, route, false, None)];
        if let Some(gateway) = network.map(Network::gateway).filter(|_| !self.is_published) {
            all.push(listener(gateway, self.engine.usual_port(), false, network));
        }
        if network.is_some() || self.engine == Engine::MariaDb {
            all.push(listener(address_for_copies(self.engine, network), route, true, network));
        }
        all
    }
}

/// Where a copy finds the relay, at the database's `port`.
#[must_use]
pub const fn address_for_copies(engine: Engine, network: Option<Network>) -> Ipv4Addr {
    match (network, engine) {
        (Some(network), _) => network.gateway(),
        (None, Engine::Postgres) => Ipv4Addr::LOCALHOST,
        (None, Engine::MariaDb) => MARIADB_COPIES_ADDRESS,
    }
}

/// Where the relay's sessions come from, as the database sees them.
#[must_use]
pub fn address_of_sessions(network: Option<Network>) -> Ipv4Addr {
    network.map_or(Ipv4Addr::LOCALHOST, Network::gateway)
}

impl Client {
    /// Reads the first packet of a PostgreSQL session, without its length.
    #[must_use]
    pub fn of(packet: &[u8]) -> Self {
        let Some((code, rest)) = packet.split_first_chunk() else { return Self::Application };
        if *code == CANCEL_CODE {
            return Self::Cancel;
        }
        let (mut words, mut node, mut is_physical) = (rest.split(|byte| *byte == 0), None, None);
        // PostgreSQL stops at the first empty key, and takes the last value of each.
        while let Some((key, value)) = words.next().filter(|key| !key.is_empty()).zip(words.next()) {
            match key {
                b"user" => node = str::from_utf8(value).ok().and_then(node_of_role),
                // One value "database" allows SQL, whatever follows.
                b"replication" => is_physical = Some(is_physical != Some(false) && value == b"true"),
                _ => {}
            }
        }
        node.map_or(Self::Application, if is_physical == Some(true) { Self::Copy } else { Self::CopyWithSql })
    }
}

impl Access {
    /// Whether a client on the server `from` may have a session.
    #[must_use]
    pub fn admits(&self, client: Client, from: NodeId) -> bool {
        match client {
            Client::Application | Client::Cancel | Client::CopyWithSql(_)
                if self.quarantined.contains(&from) =>
            {
                false
            }
            Client::Application | Client::Cancel if self.only_from.is_some_and(|only| only != from) => false,
            Client::Application => self.applications,
            Client::Cancel => self.applications && self.cancels,
            Client::Copy(node) | Client::CopyWithSql(node) => node == from && self.copies.contains(&node),
        }
    }

    /// Whether it may keep one that is open.
    #[must_use]
    pub fn keeps(&self, client: Client, from: NodeId) -> bool {
        self.admits(client, from)
            || (self.keeps_sessions && client == Client::Application && !self.quarantined.contains(&from))
    }
}

/// The name of a server's role, replication slot and replication session.
#[must_use]
pub fn role_of(node: NodeId) -> String {
    format!("{ROLE_PREFIX}{}", node.0)
}

#[must_use]
pub fn node_of_role(role: &str) -> Option<NodeId> {
    Some(NodeId(role.strip_prefix(ROLE_PREFIX)?.parse().ok()?)).filter(|node| role_of(*node) == role)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_packet_tells_who_connects() {
        for (packet, client) in [
            (&b"\0\x03\0\0user\0shop\0database\0stead_2\0\0"[..], Client::Application),
            (b"\0\x03\0\0database\0user\0user\0stead_2\0\0", Client::CopyWithSql(NodeId(2))),
            (b"\0\x03\0\0user\0stead_2\0replication\0true\0\0", Client::Copy(NodeId(2))),
            (
                b"\0\x03\0\0user\0stead_2\0replication\0database\0replication\0true\0\0",
                Client::CopyWithSql(NodeId(2)),
            ),
            (b"\0\x03\0\0user\0stead_2\0user\0shop\0\0", Client::Application),
            (b"\0\x03\0\0user\0stead_+2\0\0", Client::Application),
            (b"\x04\xd2\x16\x2f", Client::Application),
            (b"\x04\xd2\x16\x2e12345678", Client::Cancel),
            (b"", Client::Application),
        ] {
            assert_eq!(Client::of(packet), client, "{packet:?}");
        }
    }

    #[test]
    fn a_server_cannot_use_the_role_of_another() {
        let (b, c) = (NodeId(2), NodeId(3));
        let access = Access { copies: [b, c].into(), ..Access::default() };
        assert!(access.admits(Client::Copy(b), b));
        assert!(!access.admits(Client::Copy(b), c) && !access.admits(Client::Application, b));
    }
}
