//! Fuzz targets for log entries: no entry may make `apply` panic or leave an unusable state.

use super::wire::read;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::LazyLock;
use stead_proto::codec;
use stead_proto::command::{Command, Outcome, PlanReason};
use stead_proto::genesis::Genesis;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::inventory::Inventory;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use stead_proto::order::Order;
use stead_proto::plan::Successor;
use stead_proto::planner;
use stead_proto::roster::{Member, Operator, OperatorRole, Role, Standing};
use stead_proto::service::{Check, Service};
use stead_proto::sign::SecretKey;
use stead_proto::site::{Driver, EndpointSpec, HoldingText, Site};
use stead_proto::state::State;
use zeroize::Zeroizing;

/// The nodes of the test mesh.
pub(super) const NODES: RangeInclusive<u64> = 1..=3;
const ADMIN: u64 = 99;

struct TestMesh {
    cluster: ClusterId,
    state: State,
}

/// Three nodes, an endpoint, and its plan.
static TEST_MESH: LazyLock<TestMesh> = LazyLock::new(|| {
    let site = site();
    let admin = Operator { name: name("ann"), role: OperatorRole::Admin, serial: 0 };
    let operators = BTreeMap::from([(key(ADMIN).public(), admin)]);
    let genesis = Genesis { nonce: [0; 16], members: NODES.map(member).collect(), operators, site };
    let cluster = genesis.cluster().expect("a small genesis");
    let mut state = State::begin(cluster, &genesis);
    let seats = NODES.map(|node| Successor { node: NodeId(node), slack_ms: 0 }).collect();
    let plan = Command::Plan {
        endpoint: name("www"),
        parent: 0,
        seats,
        ground: PlanReason::First,
        unix_ms: 0,
        #[cfg(feature = "next")]
        next: String::new(),
    };
    assert_eq!(apply(&mut state, &plan), Outcome::Done);
    TestMesh { cluster, state }
});

pub(super) fn state() -> State {
    TEST_MESH.state.clone()
}

pub(super) fn cluster() -> ClusterId {
    TEST_MESH.cluster
}

/// The key of a node, or of the admin.
pub(super) fn key(of: u64) -> SecretKey {
    let [low, ..] = of.to_le_bytes();
    SecretKey::from_seed(&Zeroizing::new([low; 32]))
}

/// Any bytes that a leader puts into the log.
pub(super) fn command(frame: &[u8]) -> bool {
    let was_read = read::<Command>(frame, COMMAND_FRAME_BYTES_MAX).is_some();
    let mut state = state();
    state.apply(state.applied + 1, frame);
    check_usable(state);
    was_read
}

/// Any operator command, signed by an admin.
pub(super) fn order(frame: &[u8]) -> bool {
    let Some(order) = read::<Order>(frame, COMMAND_FRAME_BYTES_MAX) else { return false };
    let Ok(signed) = key(ADMIN).sign(cluster(), &order) else { return true };
    let mut state = state();
    let allowed = state.check_order_at(state.applied + 1, &signed).is_ok();
    let outcome = apply(&mut state, &Command::Order(signed));
    let refused = matches!(outcome, Outcome::Refused(_));
    assert_eq!(allowed, !refused, "the check and `apply` disagree: {outcome:?}");
    check_usable(state);
    true
}

pub(super) fn genesis(frame: &[u8]) -> bool {
    let Ok(genesis) = Genesis::decode(frame) else { return false };
    let again = genesis.encode().expect("a decoded value can be encoded");
    assert_eq!(Genesis::decode(&again).as_ref(), Ok(&genesis));
    if let Ok(cluster) = genesis.cluster() {
        check_usable(State::begin(cluster, &genesis));
    }
    true
}

fn apply(state: &mut State, command: &Command) -> Outcome {
    let bytes = codec::encode(command, COMMAND_FRAME_BYTES_MAX).expect("a short command");
    state.apply(state.applied + 1, &bytes)
}

/// Checks that the state survives a snapshot, and that a leader can plan from it.
fn check_usable(mut state: State) {
    let image = codec::encode(&state, SNAPSHOT_BYTES_MAX).expect("every state fits into a snapshot");
    assert_eq!(codec::decode(&image, SNAPSHOT_BYTES_MAX).as_ref(), Ok(&state));
    drop(planner::plan(&state, &Inventory::default(), 0));
    apply(&mut state, &Command::Probe);
}

fn name(text: &str) -> stead_proto::id::Name {
    text.parse().expect("the name is valid")
}

fn member(id: u64) -> Member {
    let [low, ..] = id.to_le_bytes();
    Member {
        id: NodeId(id),
        name: name(&format!("n{id}")),
        key: key(id).public(),
        role: Role::Voter,
        addresses: vec![SocketAddr::new(Ipv4Addr::new(198, 51, 100, low).into(), 7832)],
        standing: Standing::Active,
    }
}

fn site() -> Site {
    let mut site = Site::default();
    let check = Check::http(80, "/");
    site.services.insert(name("web"), Service::new(name("web"), check));
    let spec = EndpointSpec {
        address: Ipv4Addr::new(192, 0, 2, 10).into(),
        ports: vec![80],
        host: None,
        services: BTreeSet::from([name("web")]),
        driver: Driver::Vip,
        lease_ms: 350,
        prefer: Vec::new(),
        holding: HoldingText::default(),
        forward: None,
        aliases: Vec::new(),
        lease_mode: Default::default(),
    };
    site.endpoints.insert(name("www"), spec);
    site
}
