//! Leases that follow the network, and the silence of a voter that has forgotten its promises.

use crate::world::{World, settled, www};
use stead_proto::admin::Status;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Now};
use stead_proto::order::Act;
use stead_proto::site::lease_mode::LeaseMode;
use stead_proto::site::{Driver, EndpointSpec};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

#[test]
fn a_takeover_takes_a_few_round_trips() {
    for (mode, rtt_us, ms_max) in
        [(LeaseMode::Auto, 1_000, 100), (LeaseMode::Auto, 20_000, 220), (LeaseMode::Lan, 200, 45)]
    {
        let (mut world, holder) = with_endpoint(|spec| spec.lease_mode = mode);
        measure(&mut world, |_| rtt_us);
        world.crash(holder);
        let (_, ms) = world.until_served(Some(holder), 3_000);
        assert!(ms <= ms_max, "{ms} ms with {mode:?} at {rtt_us} µs");
    }
}

#[test]
fn the_farthest_voter_decides_and_cannot_make_the_lease_endless() {
    let (mut world, holder) = with_endpoint(|spec| spec.lease_mode = LeaseMode::Auto);
    assert_eq!(lease_ms(&world, holder), Some(350), "nothing is measured");
    let far = ALL.into_iter().find(|node| *node != holder).unwrap();
    for (far_us, wanted_ms) in [(1_000, 65), (80_000, 460), (u32::MAX, 1_000), (0, 65)] {
        measure(&mut world, |peer| if peer == far { far_us } else { 1_000 });
        assert_eq!((lease_ms(&world, holder), world.holders()), (Some(wanted_ms), vec![holder]));
    }
}

#[test]
fn a_holder_that_has_survived_a_delay_survives_a_longer_one() {
    let (mut world, holder) = with_endpoint(|spec| spec.lease_mode = LeaseMode::Auto);
    measure(&mut world, |_| 1_000);
    let epoch = |world: &World| status(world, holder).endpoints[0].serving.map(|(epoch, _)| epoch);
    let before = epoch(&world);
    // Each outage begins at another moment between two renewals. The last one is twice as long as the first lease.
    for (ms, pause_ms) in [30, 45, 65, 95, 130].into_iter().flat_map(|ms| (500..520).map(move |at| (ms, at)))
    {
        world.isolate(holder, true);
        world.run_ms(ms);
        world.isolate(holder, false);
        world.run_ms(pause_ms);
        assert_eq!(epoch(&world), before, "after {ms} ms");
    }
}

#[test]
fn an_agent_that_has_just_started_asks_for_the_usual_length() {
    let (mut world, holder) = with_endpoint(|spec| spec.lease_mode = LeaseMode::Auto);
    world.crash(holder);
    world.boot(holder);
    for wanted_ms in [350, 350, 350, 350, 65] {
        measure(&mut world, |_| 1_000);
        assert_eq!(lease_ms(&world, holder), Some(wanted_ms));
    }
}

#[test]
fn a_fixed_lease_stays_and_a_costly_takeover_gets_no_shorter_one() {
    let (mut world, holder) = settled(3);
    measure(&mut world, |_| 80_000);
    assert_eq!(lease_ms(&world, holder), None);

    let (mut world, _) = with_endpoint(|spec| {
        (spec.lease_mode, spec.driver) = (LeaseMode::Auto, Driver::Exec(vec!["/bin/move".into()]));
    });
    for (rtt_us, wanted_ms) in [(1_000, 350), (80_000, 460)] {
        measure(&mut world, |_| rtt_us);
        assert_eq!(lease_ms(&world, holder), Some(wanted_ms));
    }
}

#[test]
fn the_status_shows_for_how_long_a_voter_is_silent() {
    let (mut world, holder) = settled(3);
    let voter = ALL.into_iter().find(|node| *node != holder).unwrap();
    world.crash(voter);
    world.node(voter).records = None;
    world.boot(voter);
    world.run_ms(2_000);
    assert_eq!([voter, holder].map(|node| status(&world, node).votes_in_ms), [3_631, 0]);
}

/// A mesh that has run for a while with a changed endpoint, and its holder.
fn with_endpoint(change: impl FnOnce(&mut EndpointSpec)) -> (World, NodeId) {
    let (mut world, _) = settled(3);
    let mut state = world.state_at(world.log.len());
    change(state.site.endpoints.get_mut(&www()).unwrap());
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.run_ms(6_000);
    let (holder, _) = world.until_served(None, 1_000);
    (world, holder)
}

/// Tells each node its round trips, and lets the longest lease pass.
fn measure(world: &mut World, rtt_us: impl Fn(NodeId) -> u32) {
    for (node, peer) in ALL.into_iter().flat_map(|node| ALL.map(|peer| (node, peer))) {
        if node != peer {
            world.handle(node, Event::RoundTrip { peer, rtt_us: rtt_us(peer) });
        }
    }
    world.run_ms(1_100);
}

fn lease_ms(world: &World, node: NodeId) -> Option<u32> {
    status(world, node).endpoints[0].lease_ms
}

fn status(world: &World, node: NodeId) -> Status {
    world.nodes[&node].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "")
}
