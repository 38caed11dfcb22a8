//! A restart of the holder's agent does not move the endpoint, and costs no availability if it fails.

use crate::isolation::others;
use crate::world::{World, settled, settled_at};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, survives_restart};
use stead_proto::order::Act;
use stead_proto::report::GateSeen;
use stead_proto::site::{Driver, EndpointSpec};
use stead_proto::time::Span;

/// Delivers `event`, and ends the agent when its core has stopped.
pub(crate) fn shut_down(world: &mut World, id: NodeId, event: Event) {
    world.handle(id, event);
    let end = world.now.after(Span::from_ms(600));
    while !world.nodes[&id].mesh.as_ref().unwrap().has_stopped() {
        assert!(world.now < end, "{id} does not stop");
        world.step(end);
    }
    world.crash(id);
    world.leader = others(world, id).first().copied();
    world.tell_raft();
}

fn assert_holds(world: &mut World, holder: NodeId, ms: u64) {
    for at_ms in 0..ms {
        world.run_ms(1);
        assert_eq!(world.holders(), [holder], "after {at_ms} ms");
    }
}

#[test]
fn a_holder_that_restarts_serves_without_a_gap() {
    for nodes in [2, 3, 5] {
        let (mut world, holder) = settled(nodes);
        for _ in 0..2 {
            shut_down(&mut world, holder, Event::Restart);
            assert_holds(&mut world, holder, 2_500);
            world.boot(holder);
            assert_holds(&mut world, holder, 4_000);
        }
    }
}

#[test]
fn an_agent_that_does_not_return_is_succeeded_when_its_prolonged_lease_ends() {
    let (mut world, holder) = settled(3);
    shut_down(&mut world, holder, Event::Restart);
    assert_holds(&mut world, holder, 2_840);
    let (_, ms) = world.until_served(Some(holder), 1_000);
    assert!(ms <= 110, "{ms} ms");
}

#[test]
fn a_prolonged_lease_delays_no_move_and_no_handover() {
    let faults: [fn(&mut World, NodeId); 3] = [
        |world, node| world.service(node, false),
        |world, node| world.order(Act::Drain { node, drained: true }),
        |world, node| shut_down(world, node, Event::Stop),
    ];
    for fault in faults {
        let (mut world, holder) = settled(3);
        shut_down(&mut world, holder, Event::Restart);
        world.boot(holder);
        assert_holds(&mut world, holder, 600);
        fault(&mut world, holder);
        let (_, ms) = world.until_served(Some(holder), 1_000);
        assert!(ms <= 20, "{ms} ms");
    }
}

#[test]
fn a_holder_whose_lease_is_not_prolonged_closes_its_gate_before_it_exits() {
    let (mut world, holder) = settled(3);
    world.isolate(holder, true);
    shut_down(&mut world, holder, Event::Restart);
    assert_eq!(world.holders().iter().find(|node| **node == holder), None);
}

#[test]
fn in_an_older_mesh_a_restart_hands_over() {
    let (mut world, holder) = settled_at(3, MeshVersion(5));
    shut_down(&mut world, holder, Event::Restart);
    let (_, ms) = world.until_served(Some(holder), 1_000);
    assert!(ms <= 10, "{ms} ms");
}

#[test]
fn only_an_endpoint_with_an_exact_gate_survives_a_restart() {
    let (world, _) = settled(3);
    let vip = world.state_at(world.log.len()).site.endpoints.into_values().next().unwrap();
    let exec = EndpointSpec { driver: Driver::Exec(vec!["true".into()]), ..vip.clone() };
    let survives = |slack_ms, spec| {
        let gate = GateSeen { rung: "test".into(), slack_ms, shortfalls: Vec::new() };
        survives_restart(MeshVersion::NEWEST, &gate, spec)
    };
    assert_eq!([survives(1, &vip), survives(100, &vip), survives(1, &exec)], [true, false, false]);
}
