//! Servers of two releases in one mesh: when the mesh version rises, and when it does not.

use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::{Command, Outcome, Refusal};
use stead_proto::id::NodeId;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, READY_ENTRIES_MAX};
use stead_proto::readiness::{Readiness, ReadyWhen};
use stead_proto::sign::Signed;
use stead_proto::state::State;

use crate::world::{World, key, settled_at};

const MINUTE_MS: u64 = 60_000;
const FIRST: MeshVersion = MeshVersion(1);
const NEWEST: MeshVersion = MeshVersion::NEWEST;
const PREVIOUS: MeshVersion = MeshVersion(NEWEST.0 - 1);

/// Restarts a node with this release.
fn upgrade(world: &mut World, node: NodeId) {
    world.crash(node);
    world.node(node).ready_when = ReadyWhen::default();
    world.boot(node);
}

#[test]
fn a_new_mesh_has_the_newest_version_at_once() {
    let mut world = World::start(3);
    world.run_ms(1_000);
    assert_eq!(world.version(), NEWEST);
}

#[test]
fn the_version_rises_once_every_member_has_run_the_new_release_for_a_while() {
    for old in [FIRST, PREVIOUS] {
        let (mut world, _) = settled_at(3, old);
        for node in (1..=3).map(NodeId) {
            upgrade(&mut world, node);
        }
        world.run_ms(9 * MINUTE_MS);
        assert_eq!(world.version(), old, "a server may still go back to the release before");
        world.run_ms(2 * MINUTE_MS);
        assert_eq!(world.version(), NEWEST);
    }
}

#[test]
fn one_member_of_an_older_release_keeps_the_version_down_until_it_is_upgraded() {
    let (mut world, _) = settled_at(3, PREVIOUS);
    upgrade(&mut world, NodeId(1));
    upgrade(&mut world, NodeId(2));
    world.run_ms(12 * MINUTE_MS);
    assert_eq!(world.version(), PREVIOUS);

    upgrade(&mut world, NodeId(3));
    world.run_ms(11 * MINUTE_MS);
    assert_eq!(world.version(), NEWEST);
}

/// The initial state, and statements by `nodes` at index `applied` that they read the newest version.
fn words(
    world: &World,
    nodes: impl IntoIterator<Item = u8>,
    applied: u64,
) -> (State, Vec<Signed<Readiness>>) {
    let state = world.state_at(0);
    let word = |node: u8| {
        let word = Readiness { node: NodeId(node.into()), version: NEWEST, applied };
        key(node).sign(state.cluster, &word).unwrap()
    };
    let words = nodes.into_iter().map(word).collect();
    (state, words)
}

fn raised(mut state: State, index: u64, words: Vec<Signed<Readiness>>) -> (Outcome, MeshVersion) {
    let command = codec::encode(&Command::Raise(words), COMMAND_FRAME_BYTES_MAX).unwrap();
    (state.apply(index, &command), state.version)
}

#[test]
fn a_leader_cannot_raise_the_version_without_every_member() {
    let world = World::start(3);
    // The same outcome as on a release that does not know the command.
    let unreadable = (Outcome::Refused(Refusal::Unreadable), FIRST);
    let (state, two) = words(&world, [1, 2], 1);
    assert_eq!(raised(state, 2, two), unreadable);
    let (state, twice) = words(&world, [1, 2, 2], 1);
    assert_eq!(raised(state, 2, twice), unreadable);
    let (state, all) = words(&world, [1, 2, 3], 1);
    assert_eq!(raised(state.clone(), 2 + READY_ENTRIES_MAX, all.clone()), unreadable, "stale statements");
    assert_eq!(raised(state, 2, all), (Outcome::Done, NEWEST));
}

#[test]
fn a_version_declaration_counts_only_for_its_signer() {
    let world = World::start(3);
    let (state, mut words) = words(&world, [1, 2], 1);
    let stolen = Readiness { node: NodeId(3), version: NEWEST, applied: 1 };
    words.push(key(2).sign(state.cluster, &stolen).unwrap());
    assert_eq!(raised(state, 2, words), (Outcome::Refused(Refusal::Unreadable), FIRST));
}
