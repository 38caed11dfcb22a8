//! A node whose state diverges from the majority's.

use std::collections::BTreeSet;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::NodeId;
use stead_proto::incident::{Incident, IncidentKind};

use crate::world::{World, settled};

fn diverge(world: &mut World, nodes: &[u64]) {
    world.diverged = nodes.iter().copied().map(NodeId).collect();
    world.publish();
}

fn told(world: &World) -> Vec<Incident> {
    let state = world.state_at(world.log.len());
    let about = |incident: &&Incident| matches!(incident.matter, IncidentKind::Diverged(_));
    state.incidents.iter().filter(about).cloned().collect()
}

#[test]
fn a_diverged_node_rebuilds_its_state_and_gets_an_incident() {
    for odd in [1, 3] {
        let (mut world, _) = settled(3);
        diverge(&mut world, &[odd]);
        world.run_ms(15_000);
        assert_eq!(world.diverged, BTreeSet::new(), "the node must rebuild its state");
        let told = told(&world);
        assert_eq!(told.len(), 1);
        assert_eq!(told[0].matter, IncidentKind::Diverged(NodeId(odd)));
        assert!(told[0].closed_unix_ms.is_some(), "{told:#?}");
    }
}

#[test]
fn no_node_rebuilds_without_a_majority_digest() {
    let (mut world, _) = settled(3);
    world.crash(NodeId(2));
    world.run_ms(3_000);
    diverge(&mut world, &[3]);
    world.run_ms(30_000);
    assert_eq!(world.diverged.len(), 1);
    assert!(told(&world).is_empty());
}

#[test]
fn a_liar_cannot_make_an_honest_node_give_up_its_state() {
    let (mut world, _) = settled(3);
    world.net.dishonest.insert(NodeId(2), (|report| report.log.digest = [7; 32], None));
    world.run_ms(30_000);
    let told = told(&world);
    assert!(told.iter().all(|incident| incident.matter == IncidentKind::Diverged(NodeId(2))), "{told:#?}");
}

/// Members on the first release could not read the incident entry.
#[test]
fn in_a_mesh_of_the_first_version_nothing_is_done() {
    let mut world = World::start_at(3, MeshVersion(1));
    diverge(&mut world, &[3]);
    world.run_ms(30_000);
    assert!(told(&world).is_empty() && world.diverged.len() == 1);
}
