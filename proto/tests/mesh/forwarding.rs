//! Where nodes forward visitors, and which of them a name lists.

use crate::isolation::others;
use crate::jobs::{made_cold, run_until, start_once};
use crate::restart::shut_down;
use crate::routing::found_by_name;
use crate::world::{LEASE_MS, World, home, key, www};
use stead_proto::features::forwarding::limits::START_AWAITED_FOR;
use stead_proto::features::forwarding::{Activity, Admission, Forward, ForwarderSeen, Route, Serve};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::lease;
use stead_proto::mesh::{Event, Observation};
use stead_proto::message::Message;
use stead_proto::order::Act;
use stead_proto::plan::Epoch;

/// A mesh whose forwarders are all connected. The holder comes first.
pub(crate) fn forwarding(serve: Serve) -> (World, [NodeId; 3]) {
    let mut world = found_by_name();
    let mut state = world.state_at(world.log.len());
    state
        .site
        .endpoints
        .values_mut()
        .for_each(|spec| spec.forward = Some(Forward { serve, ..Forward::default() }));
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    let all = [1, 2, 3].map(NodeId);
    all.into_iter().for_each(|node| connect(&mut world, node, &all));
    world.run_ms(11_000);
    let holder = world.holders()[0];
    let others = others(&world, holder);
    (world, [holder, others[0], others[1]])
}

fn connect(world: &mut World, node: NodeId, to: &[NodeId]) {
    let activity = Activity { connected: to.iter().copied().collect(), ..Activity::default() };
    let seen = ForwarderSeen {
        key: key(node.0 as u8).public(),
        port: 7833,
        public: [home(node)].into(),
        problem: None,
        unreachable: [].into(),
        activity,
    };
    world.handle(node, Event::Observed(Observation::Forwarder(Some(Box::new(seen)))));
}

fn route(world: &World, node: NodeId) -> &Route {
    &world.nodes[&node].decided.forwarding.table.routes[&80]
}

fn share(world: &World, node: NodeId) -> (Admission, u8) {
    (route(world, node).admission, world.nodes[&node].decided.forwarding.diverted_percent[&80])
}

#[test]
fn every_server_prefers_the_new_holder_as_soon_as_it_serves() {
    let (mut world, [holder, one, other]) = forwarding(Serve::One);
    let first = |world: &World| [one, other].map(|node| route(world, node).order(0, |_| 0)[0]);
    assert_eq!(first(&world), [holder; 2]);
    world.crash(holder);
    let (next, _) = world.until_served(Some(holder), 3_000);
    assert_eq!(first(&world), [next; 2]);
    assert_eq!(share(&world, one), (Admission::WithLease, 0));
}

/// Returns the new holder of a cold site, whose application has not started yet.
fn starting() -> (World, NodeId) {
    let (world, [holder, next, _]) = forwarding(Serve::One);
    let mut world = made_cold(world, holder);
    start_once(&mut world);
    assert_eq!([holder, next].map(|node| waits_at(&world, node)), [false, true]);
    assert_eq!(route(&world, next).order(0, |_| 0)[0], holder);
    world.order(Act::Move { endpoint: www(), to: next });
    let is_refused = |world: &World| !waits_at(world, next) || has_error_page(world, next);
    assert_eq!((run_until(&mut world, 5_000, None, is_refused), world.holders()), (5_000, vec![next]));
    assert!(world.nodes[&next].decided.forwarding.awaits_own_start());
    (world, next)
}

fn waits_at(world: &World, node: NodeId) -> bool {
    let is_closed = route(world, node).is_closed_at(node);
    assert_eq!(share(world, node), (Admission::WithLease, if is_closed { 100 } else { 0 }));
    is_closed
}

fn has_error_page(world: &World, node: NodeId) -> bool {
    world.nodes[&node].mesh.as_ref().unwrap().serving().values().any(|serving| serving.holding_page)
}

#[test]
fn visitors_wait_for_the_first_start_on_a_new_holder_and_for_no_later_one() {
    let (mut world, holder) = starting();
    for is_healthy in [true, false] {
        world.service(holder, is_healthy);
        world.run_ms(50);
        assert!(!waits_at(&world, holder));
    }
}

#[test]
fn visitors_get_the_error_page_if_the_start_takes_too_long() {
    let (mut world, holder) = starting();
    run_until(&mut world, START_AWAITED_FOR.as_ms(), None, |_| false);
    assert!(!waits_at(&world, holder) && has_error_page(&world, holder));
}

#[test]
fn a_name_lists_only_servers_that_can_forward_to_the_holder() {
    let faults: [fn(&mut World, NodeId); 3] = [
        World::crash,
        |world, node| connect(world, node, &[]),
        |world, node| world.order(Act::Drain { node, drained: true }),
    ];
    for fault in faults {
        let (mut world, [holder, one, other]) = forwarding(Serve::One);
        assert_eq!(world.nodes[&holder].decided.forwarding.listed, Some([home(one), home(other)].into()));
        fault(&mut world, other);
        world.run_ms(2_500);
        assert_eq!(world.nodes[&holder].decided.forwarding.listed, Some([home(one)].into()));
    }
}

#[test]
fn a_restarted_holder_takes_no_server_out_of_the_name() {
    let (mut world, all) = forwarding(Serve::One);
    let holder = world.holders()[0];
    world.run_ms(8_000);
    shut_down(&mut world, holder, Event::Restart);
    world.boot(holder);
    connect(&mut world, holder, &all);
    let complete = Some(others(&world, holder).into_iter().map(home).collect());
    for _ in 0..80 {
        world.run_ms(100);
        let listed = &world.nodes[&holder].decided.forwarding.listed;
        assert!(listed.is_none() || *listed == complete, "{listed:?}");
    }
    assert_eq!(world.nodes[&holder].decided.forwarding.listed, complete);
}

#[test]
fn a_restarted_application_gets_its_share_back_in_steps() {
    let (mut world, [holder, one, _]) = forwarding(Serve::All);
    world.service(one, false);
    world.run_ms(100);
    assert_eq!((share(&world, one), route(&world, holder).weights[&one]), ((Admission::Draining, 100), 0));
    world.service(one, true);
    world.run_ms(1_000);
    for weight in [25, 50, 75, 100] {
        assert_eq!(
            (share(&world, one), route(&world, holder).weights[&one]),
            ((Admission::Open, 100 - weight), weight)
        );
        world.run_ms(3_000);
    }
}

#[test]
fn without_a_healthy_server_all_visitors_go_to_the_holding_page() {
    let (mut world, all) = forwarding(Serve::All);
    all.into_iter().for_each(|node| world.service(node, false));
    world.run_ms(3_000);
    let holder = world.holders()[0];
    assert_eq!(share(&world, holder), (Admission::Open, 0));
    for node in others(&world, holder) {
        assert_eq!((share(&world, node).1, route(&world, node).order(0, |_| 0)[0]), (100, holder));
    }
}

#[test]
fn an_isolated_server_leaves_every_table() {
    let (mut world, [holder, one, node]) = forwarding(Serve::All);
    world.order(Act::Isolate { node, reason: "test".into() });
    world.run_ms(1_000);
    for peer in [holder, one] {
        let forwarding = &world.nodes[&peer].decided.forwarding;
        assert!(!forwarding.table.peers.contains_key(&node));
        assert!(!forwarding.listed.as_ref().unwrap().contains(&home(node)));
        assert!(!route(&world, peer).weights.contains_key(&node));
    }
}

#[test]
fn a_forwarder_that_stays_unreachable_is_an_incident_until_it_connects() {
    let (mut world, all) = forwarding(Serve::One);
    let mut line_after = |connected: &[NodeId], ms| {
        connect(&mut world, NodeId(1), connected);
        world.run_ms(ms);
        let state = world.state_at(world.log.len());
        Some(state.incidents.open(&IncidentKind::ForwardingFailed(NodeId(1)))?.lines.last()?.to_string())
    };
    assert_eq!(line_after(&[NodeId(2)], 8_000), None, "it may be restarting");
    let expected = "n1 cannot forward visitors to n3: open UDP port 7833 between them";
    assert_eq!(line_after(&[NodeId(2)], 5_000).as_deref(), Some(expected));
    assert_eq!(line_after(&all, 3_000), None);
}

/// Nothing wakes a drained node between the end of its promise and the release, unless its own report is due.
#[test]
fn a_promise_that_is_released_after_its_end_names_no_holder_any_more() {
    for offset_ms in (0..500).step_by(100) {
        let (mut world, [holder, one, _]) = forwarding(Serve::One);
        world.order(Act::Drain { node: one, drained: true });
        world.run_ms(1_000);
        world.net.mute.insert(holder);
        world.run_ms(1_800 + offset_ms);
        assert!(route(&world, one).weights[&holder] > 0);
        let mesh = world.node(one).mesh.take();
        world.run_ms(u64::from(LEASE_MS) + 60);
        world.node(one).mesh = mesh;
        let release = lease::Message::Release { epoch: Epoch { plan: u64::MAX, rank: 0 }, next: None };
        let bytes = Message::Lease(www(), release).encode().unwrap();
        world.handle(one, Event::Datagram { from: holder, bytes });
        assert_eq!(route(&world, one).weights[&holder], 0);
    }
}
