//! The agent's validated configuration. The CLI parses the files.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use stead_proto::id::Name;
use stead_proto::readiness::ReadyWhen;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's name in the genesis, or the name under which it was admitted.
    pub name: Name,
    /// Holds the log, the snapshots and what this node has recorded about its peers.
    pub data_dir: PathBuf,
    /// Holds the admin socket and this boot's lease records. Must be a tmpfs.
    pub run_dir: PathBuf,
    pub key_file: PathBuf,
    pub genesis_file: PathBuf,
    /// The roster at the time this node was admitted; `None` for genesis members.
    pub roster_file: Option<PathBuf>,
    /// The UDP address for all mesh traffic.
    pub listen: SocketAddr,
    /// The interface that carries the endpoints of the `vip` driver.
    pub uplink: String,
    /// Peer addresses (`host:port`) in addition to those in the roster. Names are resolved periodically.
    pub peers: BTreeMap<Name, Vec<String>>,
    /// This server's public addresses, for DNS endpoints. If empty, its roster addresses are used.
    pub public: Vec<IpAddr>,
    /// The fallback level of the lease gate; `None` selects the best one that works.
    pub gate: Option<String>,
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// How long followers wait for a heartbeat.
    pub election_timeout: Duration,
    /// Whether to ask for real-time priority on the lease path.
    pub realtime: bool,
    /// The loopback address on which metrics are served.
    pub metrics: Option<SocketAddr>,
    /// The trace collector's base URL, without `/v1/traces`.
    pub traces: Option<String>,
    /// When this node agrees to a higher mesh version.
    pub ready_when: ReadyWhen,
    /// Whether this is the node's first start; otherwise an empty data directory is refused.
    pub create: bool,
    /// A marker file with the same meaning as `create`. It is deleted once the store exists.
    pub first_start: Option<PathBuf>,
}
