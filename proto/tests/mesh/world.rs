//! The meshes with which the tests begin, in the scripted world of `stead-test-world`.

use stead_proto::codec::versions::MeshVersion;
use stead_proto::genesis::Genesis;
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use stead_proto::roster::Member;
use stead_proto::sign::SecretKey;
use stead_proto::state::State;
use stead_test_world::fixtures;

pub(crate) use stead_test_world::fixtures::{home, web, www};
pub(crate) use stead_test_world::scripted::{Falsify, LEASE_MS, Node, World};

pub(crate) fn key(number: u8) -> SecretKey {
    fixtures::key(number.into())
}

pub(crate) fn member(id: u64) -> Member {
    fixtures::member(NodeId(id))
}

pub(crate) fn genesis(nodes: u64) -> Genesis {
    fixtures::genesis(nodes, LEASE_MS)
}

/// The state of a new mesh that has raised its version, without the entry that did it.
pub(crate) fn first_state(nodes: u64) -> State {
    let genesis = genesis(nodes);
    State { version: MeshVersion::NEWEST, ..State::begin(genesis.cluster().unwrap(), &genesis) }
}

/// A new mesh of the newest version, and the node that serves.
pub(crate) fn settled(nodes: u64) -> (World, NodeId) {
    settled_at(nodes, MeshVersion::NEWEST)
}

/// Like [`settled`], with a release whose newest version is `version`.
pub(crate) fn settled_at(nodes: u64, version: MeshVersion) -> (World, NodeId) {
    let mut world = World::start_at(nodes, version);
    let (holder, _) = world.until_served(None, 5_000);
    world.run_ms(3_000);
    assert_eq!((world.holders(), world.version()), (vec![holder], version));
    (world, holder)
}

/// Like [`settled`], with automatic isolation turned off.
pub(crate) fn without_auto_isolation(nodes: u64) -> (World, NodeId) {
    let (mut world, holder) = settled(nodes);
    let state = world.state_at(world.log.len());
    let mut site = state.site.clone();
    site.charter.isolate = false;
    world.order(Act::Apply { base: state.site_version, site: Box::new(site), text: String::new() });
    world.run_ms(1_000);
    (world, holder)
}
