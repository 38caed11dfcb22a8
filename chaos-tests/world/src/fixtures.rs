//! The keys, members and site with which every test mesh starts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::LazyLock;
use stead_proto::genesis::Genesis;
use stead_proto::id::{Name, NodeId};
use stead_proto::roster::{Member, Operator, OperatorRole, Role, Standing};
use stead_proto::service::{Check, Service};
use stead_proto::sign::SecretKey;
use stead_proto::site::{Driver, EndpointSpec, HoldingText, Site};
use zeroize::Zeroizing;

/// The operator's number among the keys.
const OPERATOR: u64 = 99;

/// The endpoint of every mesh.
#[must_use]
pub fn www() -> Name {
    "www".parse().expect("the name is valid")
}

/// Its service.
#[must_use]
pub fn web() -> Name {
    "web".parse().expect("the name is valid")
}

/// A node's key has the number of its ID.
#[must_use]
pub fn key(number: u64) -> SecretKey {
    SecretKey::from_seed(&Zeroizing::new(key_seed(number)))
}

#[must_use]
pub fn key_seed(number: u64) -> [u8; 32] {
    let [low, ..] = number.to_le_bytes();
    [low; 32]
}

/// The operator's key.
#[must_use]
pub fn operator() -> &'static SecretKey {
    static KEY: LazyLock<SecretKey> = LazyLock::new(|| key(OPERATOR));
    &KEY
}

/// A node's roster address.
#[must_use]
pub fn home(node: NodeId) -> IpAddr {
    let [low, ..] = node.0.to_le_bytes();
    Ipv4Addr::new(198, 51, 100, low).into()
}

/// The roster entry of a voter.
#[must_use]
pub fn member(id: NodeId) -> Member {
    Member {
        id,
        name: format!("n{}", id.0).parse().expect("the name is valid"),
        key: key(id.0).public(),
        role: Role::Voter,
        addresses: vec![SocketAddr::new(home(id), 7832)],
        standing: Standing::Active,
    }
}

/// Voters with one service at one shared address.
#[must_use]
pub fn genesis(nodes: u64, lease_ms: u32) -> Genesis {
    let mut site = Site::default();
    site.services.insert(web(), Service::new(web(), Check::http(80, "/")));
    let spec = EndpointSpec {
        address: Ipv4Addr::new(192, 0, 2, 10).into(),
        ports: vec![80],
        host: None,
        services: BTreeSet::from([web()]),
        driver: Driver::Vip,
        lease_ms,
        prefer: Vec::new(),
        holding: HoldingText::default(),
        forward: None,
        aliases: Vec::new(),
        lease_mode: Default::default(),
    };
    site.endpoints.insert(www(), spec);
    let ann =
        Operator { name: "ann".parse().expect("the name is valid"), role: OperatorRole::Admin, serial: 0 };
    Genesis {
        nonce: [0; 16],
        members: (1..=nodes).map(NodeId).map(member).collect(),
        operators: BTreeMap::from([(operator().public(), ann)]),
        site,
    }
}
