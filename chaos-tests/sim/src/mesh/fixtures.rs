//! The keys, members and site with which every simulated mesh starts.

use super::swarm::Plan;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::LazyLock;
use stead_proto::detect::{Detector, Level};
use stead_proto::flood::monitor::{Flood, TrafficSeen};
use stead_proto::genesis::Genesis;
use stead_proto::id::{Name, NodeId};
use stead_proto::roster::{Member, Operator, OperatorRole, Role as MemberRole, Standing};
use stead_proto::service::{Check, Service};
use stead_proto::sign::SecretKey;
use stead_proto::site::{Driver, EndpointSpec, HoldingText, Site};
use zeroize::Zeroizing;

/// The operator's number among the keys.
const OPERATOR: u64 = 99;

/// The endpoint of every run.
#[must_use]
pub fn www() -> Name {
    "www".parse().expect("the name is valid")
}

/// Its service.
pub fn web() -> Name {
    "web".parse().expect("the name is valid")
}

/// The operator's key.
#[must_use]
pub fn operator() -> &'static SecretKey {
    static KEY: LazyLock<SecretKey> = LazyLock::new(|| key(OPERATOR));
    &KEY
}

/// The roster entry of a node.
#[must_use]
pub fn member(id: NodeId) -> Member {
    Member {
        id,
        name: format!("n{}", id.0).parse().expect("the name is valid"),
        key: key(id.0).public(),
        role: MemberRole::Voter,
        addresses: vec![SocketAddr::new(home(id), 7832)],
        standing: Standing::Active,
    }
}

pub fn key(number: u64) -> SecretKey {
    SecretKey::from_seed(&Zeroizing::new(key_seed(number)))
}

pub fn key_seed(number: u64) -> [u8; 32] {
    let [low, ..] = number.to_le_bytes();
    [low; 32]
}

pub fn genesis(plan: &Plan) -> Genesis {
    let web = web();
    let mut site = Site::default();
    let check = Check::http(80, "/");
    site.services.insert(web.clone(), Service::new(web.clone(), check));
    let spec = EndpointSpec {
        address: Ipv4Addr::new(192, 0, 2, 10).into(),
        ports: vec![80],
        host: None,
        services: BTreeSet::from([web]),
        driver: Driver::Vip,
        lease_ms: plan.lease_ms,
        prefer: Vec::new(),
        holding: HoldingText::default(),
        forward: None,
    };
    site.endpoints.insert(www(), spec);
    let ann =
        Operator { name: "ann".parse().expect("the name is valid"), role: OperatorRole::Admin, serial: 0 };
    Genesis {
        nonce: [0; 16],
        members: (1..=plan.nodes).map(|id| member(NodeId(id))).collect(),
        operators: BTreeMap::from([(operator().public(), ann)]),
        site,
    }
}

/// A machine's address in the roster.
#[must_use]
pub fn home(node: NodeId) -> IpAddr {
    let [low, ..] = node.0.to_le_bytes();
    Ipv4Addr::new(198, 51, 100, low).into()
}

/// The sensor data of a server that sends a flood.
#[must_use]
pub fn flood(unix_ms: u64) -> TrafficSeen {
    let flood = Flood {
        began_unix_ms: unix_ms,
        worst: Level::Convict,
        detectors: vec![Detector::Provenance],
        peak: 1_000,
        ..Flood::default()
    };
    TrafficSeen { flood: Some(flood), ..TrafficSeen::default() }
}
