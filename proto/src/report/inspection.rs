//! What a server tells about itself on request: its listening programs, its logins and its changed files.

use crate::codec::versions::is_default;
use crate::features::integrity::baseline::FileChange;
use crate::site::Ports;
use crate::site::guard::Prefix;
use alloc::{string::String, vec::Vec};
use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};

/// What a person needs to judge a server. All of it is the server's own word.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The address from which the request came, unless it used the local socket.
    pub asked_from: Option<IpAddr>,
    pub listeners: Vec<Listener>,
    /// The newest first.
    pub logins: Vec<Login>,
    /// `None` if the files are not checked, or not yet.
    pub changes: Option<Vec<FileChange>>,
    /// Other firewalls that refuse connections by default.
    pub other_firewalls: Vec<String>,
    pub banned: Vec<Prefix>,
    /// The operator's own timers and cron jobs that run whether or not this server is the holder.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scheduled: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub gaps: Vec<Gap>,
}

/// A way in which a server admits others than the site's first server does. Each has its sentences, with what to do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Gap {
    MoreOpen(String),
    /// It may be more open.
    Unchecked(String),
    /// It refuses visitors that the first server may admit.
    RefusesVisitors(String),
    /// It refuses something else that the first server may admit.
    MoreClosed(String),
}

/// A socket that other hosts may reach.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Listener {
    pub is_udp: bool,
    pub at: SocketAddr,
    /// The executable's path; empty if it is not visible.
    pub program: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    pub user: String,
    /// `None` for the console.
    pub from: Option<IpAddr>,
    pub unix_ms: u64,
}

/// Services that attackers scan for, by their usual TCP port.
const PRIVATE_SERVICES: [(u16, &str); 19] = [
    (1433, "SQL Server"),
    (2019, "Caddy's admin page"),
    (2375, "Docker's API"),
    (2379, "etcd"),
    (3306, "MariaDB or MySQL"),
    (5432, "PostgreSQL"),
    (5601, "Kibana"),
    (5900, "VNC"),
    (5984, "CouchDB"),
    (6379, "Redis"),
    (7700, "Meilisearch"),
    (8086, "InfluxDB"),
    (9000, "PHP-FPM or an admin page"),
    (9090, "Cockpit or Prometheus"),
    (9200, "Elasticsearch"),
    (10000, "Webmin"),
    (11211, "memcached"),
    (15672, "RabbitMQ's admin page"),
    (27017, "MongoDB"),
];
/// The same by the name of the program, on any port.
const PRIVATE_PROGRAMS: [&str; 8] = [
    "mariadbd",
    "memcached",
    "mongod",
    "mysqld",
    "postgres",
    "redis-check-rdb",
    "redis-server",
    "valkey-server",
];

impl Listener {
    #[must_use]
    pub const fn ports(&self) -> Ports {
        if self.is_udp { Ports::udp(self.at.port()) } else { Ports::tcp(self.at.port()) }
    }

    /// The file name of its program.
    #[must_use]
    pub fn command(&self) -> &str {
        self.program.rsplit('/').next().unwrap_or_default()
    }

    /// Whether it is bound to all addresses, or to one that the internet can reach.
    #[must_use]
    pub const fn is_public(&self) -> bool {
        !is_private(self.at.ip())
    }

    /// What it is, if it is a database or an admin page.
    #[must_use]
    pub fn private_service(&self) -> Option<&str> {
        let by_port = PRIVATE_SERVICES.iter().find(|(port, _)| self.ports() == Ports::tcp(*port));
        by_port
            .map(|(_, name)| *name)
            .or_else(|| PRIVATE_PROGRAMS.contains(&self.command()).then(|| self.command()))
    }
}

/// Whether an address belongs to a network that the internet cannot reach.
pub(crate) const fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            // 100.64.0.0/10, which VPNs use.
            let is_shared = matches!(address.octets(), [100, 64..128, ..]);
            address.is_private() || address.is_link_local() || is_shared
        }
        IpAddr::V6(address) => address.is_unique_local() || address.is_unicast_link_local(),
    }
}
