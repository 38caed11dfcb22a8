//! Takeovers: the right node serves the endpoint, in time.

use crate::world::{Falsify, World, settled, www};
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Now, Uplink};
use stead_proto::order::Act;
use stead_proto::plan::Epoch;
use stead_proto::time::Span;

#[test]
fn a_new_mesh_serves_its_endpoint_within_a_second() {
    let mut world = World::start(3);
    let (_, ms) = world.until_served(None, 5_000);
    assert!(ms < 1_000, "{ms} ms");
}

#[test]
fn agents_that_start_again_before_they_promised_anything_serve_as_soon() {
    let mut world = World::start(3);
    for id in (1..=3).map(NodeId) {
        world.handle(id, Event::Timer);
        world.crash(id);
        world.boot(id);
    }
    world.leader = Some(NodeId(1));
    let (_, ms) = world.until_served(None, 10_000);
    assert!(ms < 1_000, "{ms} ms");
}

#[test]
fn a_lost_holder_is_succeeded_after_one_lease_whether_it_led_or_not() {
    for leader in 1..=3 {
        let (mut world, holder) = settled(3);
        world.leader = Some(NodeId(leader));
        world.run_ms(1_000);
        world.crash(holder);
        let (_, ms) = world.until_served(Some(holder), 3_000);
        assert!(ms <= 450, "{ms} ms with leader {leader}");
        world.run_ms(5_000);
        assert_eq!(world.holders().len(), 1);
    }
}

#[test]
fn a_dead_application_moves_the_endpoint_in_a_few_messages() {
    let (mut world, holder) = settled(3);
    world.service(holder, false);
    let (successor, ms) = world.until_served(Some(holder), 1_000);
    assert!(ms <= 10, "{ms} ms");
    world.run_ms(3_000);
    assert_eq!(world.holders(), [successor]);
    world.service(holder, true);
    world.run_ms(3_000);
    assert_eq!(world.holders(), [successor], "a recovered node must not take the endpoint back");
}

#[test]
fn when_no_application_is_left_the_holder_shows_the_page_and_gives_it_to_the_first_that_recovers() {
    let (mut world, holder) = settled(3);
    for id in 1..=3 {
        world.service(NodeId(id), false);
    }
    world.run_ms(2_000);
    let last = world.holders()[0];
    assert!(world.nodes[&last].decided.holding_page, "holder {holder}, now {last}");
    let other = (1..=3).map(NodeId).find(|id| *id != last).unwrap();
    world.service(other, true);
    world.run_ms(500);
    assert_eq!(world.holders(), [other]);
    assert!(!world.nodes[&other].decided.holding_page && !world.nodes[&last].decided.holding_page);
}

#[test]
fn an_ordered_move_takes_a_few_messages() {
    let (mut world, holder) = settled(3);
    let to = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    world.order(Act::Move { endpoint: www(), to });
    let (now, ms) = world.until_served(Some(holder), 1_000);
    assert_eq!(now, to);
    assert!(ms <= 10, "{ms} ms");
    world.run_ms(3_000);
    assert_eq!(world.holders(), [to]);
}

#[test]
fn a_drained_holder_gives_its_endpoint_away() {
    let (mut world, holder) = settled(3);
    world.order(Act::Drain { node: holder, drained: true });
    let (successor, ms) = world.until_served(Some(holder), 1_000);
    assert!(ms <= 50, "{ms} ms");
    world.run_ms(2_000);
    assert_eq!(world.holders(), [successor]);
}

#[test]
fn a_partitioned_holder_stops_before_its_successor_starts_and_does_not_resume() {
    let (mut world, holder) = settled(3);
    world.isolate(holder, true);
    let (successor, ms) = world.until_served(Some(holder), 2_000);
    assert!(ms <= 450, "{ms} ms");
    world.run_ms(5_000);
    world.isolate(holder, false);
    world.run_ms(5_000);
    assert_eq!(world.holders(), [successor]);
}

#[test]
fn serving_stops_without_a_majority_and_resumes_with_one() {
    let (mut world, _) = settled(3);
    for id in 1..=3 {
        world.isolate(NodeId(id), true);
    }
    world.run_ms(2_000);
    assert_eq!(world.holders(), []);
    for id in 1..=3 {
        world.isolate(NodeId(id), false);
    }
    world.until_served(None, 4_000);
}

#[test]
fn an_agent_that_restarts_within_its_lease_goes_on_serving() {
    let (mut world, holder) = settled(3);
    world.crash(holder);
    world.run_ms(50);
    world.boot(holder);
    world.run_ms(2_000);
    assert_eq!(world.holders(), [holder]);
}

#[test]
fn after_all_hosts_rebooted_the_site_comes_back_by_itself() {
    let (mut world, _) = settled(3);
    for id in (1..=3).map(NodeId) {
        world.crash(id);
        world.node(id).records = None;
    }
    world.run_ms(1_000);
    for id in (1..=3).map(NodeId) {
        world.boot(id);
    }
    let (_, ms) = world.until_served(None, 15_000);
    assert!(ms < 8_000, "{ms} ms");
}

#[test]
fn a_takeover_is_recorded_in_incidents() {
    let (mut world, holder) = settled(3);
    world.crash(holder);
    world.until_served(Some(holder), 3_000);
    world.run_ms(6_000);
    let state = world.state_at(world.log.len());
    let texts: Vec<String> = state
        .incidents
        .iter()
        .map(|incident| format!("{}: {}", incident.matter, incident.lines[0]))
        .collect();
    assert!(
        texts.iter().any(|t| t.contains("endpoint www moved") && t.contains("stopped responding")),
        "{texts:#?}"
    );
    assert!(texts.iter().any(|t| t.contains("lost")), "{texts:#?}");
    world.boot(holder);
    world.run_ms(6_000);
    let state = world.state_at(world.log.len());
    assert!(state.incidents.iter().all(|i| i.closed_unix_ms.is_some()), "{:#?}", state.incidents);
}

/// A restored server waits 10 s and then restarts to rejoin. The test world panics in place of that restart.
pub(crate) fn rejoins(world: &mut World, node: NodeId) {
    world.run_ms(9_000);
    assert!(!world.node(node).decided.joined, "{node} joined with an old image");
    let restarts = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| world.run_ms(5_000)));
    let said = restarts.expect_err("the rollback must be detected");
    let said = said.downcast_ref::<String>().expect("the world panics with a String");
    assert!(said.starts_with(&format!("{node} was rolled back")), "{said}");
}

#[test]
fn a_restored_image_is_found_out_at_start() {
    let (mut world, holder) = settled(3);
    let other = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    world.crash(other);
    let node = world.node(other);
    (node.store.incarnation, node.applied) = (0, 0);
    world.boot(other);
    rejoins(&mut world, other);
}

#[test]
fn an_image_that_forgot_a_vote_is_found_out_by_peers_that_were_restarted_too() {
    let (mut world, holder) = settled(3);
    let other = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    world.node(other).term = 2;
    world.run_ms(2_000);
    // All nodes lose power. Its disk is restored to before that vote, within the same incarnation.
    for id in (1..=3).map(NodeId) {
        world.crash(id);
    }
    for id in (1..=3).map(NodeId) {
        world.boot(id);
    }
    rejoins(&mut world, other);
}

#[test]
fn an_address_is_claimed_only_after_a_probe_finds_no_conflict() {
    let (mut world, _) = settled(3);
    let address = "192.0.2.10".parse().unwrap();
    world.uplink = Uplink::ProbeFirst;
    for id in [1, 2, 3].map(NodeId) {
        world.crash(id);
    }
    world.run_ms(10_000);
    for id in [1, 2, 3].map(NodeId) {
        world.boot(id);
    }
    world.leader = Some(NodeId(1));
    world.tell_raft();
    world.run_ms(10_000);
    assert_eq!(world.holders(), [], "the address has not been probed yet");
    for taken in [Some("02:00:00:00:00:01".to_string()), None] {
        for id in [1, 2, 3].map(NodeId) {
            world.push(world.now, id, Event::Probed { endpoint: www(), address, taken: taken.clone() });
        }
        world.run_ms(5_000);
        assert_eq!(world.holders().len(), usize::from(taken.is_none()), "{taken:?}");
    }
}

#[test]
fn a_move_to_a_node_that_cannot_serve_goes_to_another_node() {
    let (mut world, holder) = settled(3);
    let useless = [1, 2, 3].map(NodeId).into_iter().find(|id| *id != holder).unwrap();
    world.crash(useless);
    world.uplink = Uplink::Unusable("no right to".into());
    world.boot(useless);
    world.run_ms(5_000);
    world.order(Act::Move { endpoint: www(), to: useless });
    world.run_ms(5_000);
    let holders = world.holders();
    assert!(holders.len() == 1 && holders != [useless], "{holders:?}");
}

#[test]
fn surviving_nodes_record_the_outage_in_their_history() {
    let (mut world, holder) = settled(3);
    world.run_ms(60_000);
    for node in world.nodes.values_mut() {
        assert!(node.unserved_ms <= 20, "a calm minute: {}", node.unserved_ms);
        (node.unserved_ms, node.silent_ms) = (0, 0);
    }
    world.crash(holder);
    let (_, ms) = world.until_served(Some(holder), 3_000);
    world.run_ms(60_000);
    let stayed = || world.nodes.iter().filter(|(id, _)| **id != holder);
    for (id, node) in stayed() {
        let missed = node.unserved_ms;
        assert!(missed >= ms && missed <= ms + 500, "{id}: {missed} ms, and visitors missed {ms} ms");
        assert!(node.silent_ms >= 57_000, "{id}: {} ms of silence", node.silent_ms);
    }
    let nearest = stayed().map(|(_, node)| node.unserved_ms).min().unwrap();
    assert!(nearest <= ms + 200, "{nearest} ms, and visitors missed {ms} ms");
}

#[test]
fn a_holder_that_restarts_and_cannot_join_does_not_end_the_outage_in_the_history() {
    let (mut world, holder) = settled(3);
    let mut others = (1..=3).map(NodeId).filter(|id| *id != holder);
    let (lost, observer) = (others.next().unwrap(), others.next().unwrap());
    world.run_ms(10_000);
    world.crash(lost);
    world.crash(holder);
    world.net.deaf.insert(holder);
    world.boot(holder);
    world.run_ms(30_000);
    assert_eq!(world.holders(), []);
    let missed = world.nodes[&observer].unserved_ms;
    assert!(missed >= 28_000, "{missed} ms");
}

/// A mesh whose servers are all off, with empty histories.
fn all_off() -> World {
    let (mut world, _) = settled(3);
    for id in (1..=3).map(NodeId) {
        world.crash(id);
        let node = world.node(id);
        (node.records, node.seen_ms, node.unserved_ms) = (None, 0, 0);
    }
    world.run_ms(5_000);
    world
}

#[test]
fn a_node_that_starts_alone_does_not_record_that_the_site_is_served() {
    let (mut world, first) = (all_off(), NodeId(1));
    world.boot(first);
    world.run_ms(30_000);
    let node = world.node(first);
    assert!(node.seen_ms <= node.unserved_ms, "down for {} ms of {}", node.unserved_ms, node.seen_ms);
    world.boot(NodeId(2));
    world.until_served(None, 15_000);
    let missed = world.node(first).unserved_ms;
    assert!(missed >= 30_000, "{missed} ms");
}

#[test]
fn a_node_that_stood_still_goes_on_counting_an_outage() {
    let mut world = all_off();
    world.uplink = Uplink::Unusable("no right to".into());
    for id in (1..=3).map(NodeId) {
        world.boot(id);
    }
    world.run_ms(10_000);
    world.now = world.now.after(Span::from_ms(5_000));
    world.run_ms(30_000);
    assert_eq!(world.holders(), []);
    for (id, node) in &world.nodes {
        assert!(node.unserved_ms >= 38_000, "{id}: {} ms", node.unserved_ms);
    }
}

/// A mesh in which only the returned node can hold the endpoint, and does.
fn with_one_possible_holder() -> (World, NodeId) {
    let (mut world, holder) = settled(3);
    world.uplink = Uplink::Unusable("no right to".into());
    for id in (1..=3).map(NodeId).filter(|id| *id != holder) {
        world.crash(id);
        world.boot(id);
        world.run_ms(10_000);
    }
    assert_eq!(world.holders(), [holder]);
    (world, holder)
}

/// Runs the world, and checks that the node does not record this time as served.
fn assert_records_outage(world: &mut World, id: NodeId) {
    let node = world.node(id);
    node.seen_ms = 0;
    node.unserved_ms = 0;
    world.run_ms(30_000);
    assert_eq!(world.holders(), []);
    let node = world.node(id);
    assert!(node.seen_ms <= node.unserved_ms + 1_000, "down for {} ms of {}", node.unserved_ms, node.seen_ms);
}

#[test]
fn a_holder_that_stood_still_and_has_lost_its_lease_does_not_record_that_the_site_is_served() {
    let (mut world, holder) = with_one_possible_holder();
    world.net.deaf.insert(holder);
    world.now = world.now.after(Span::from_ms(5_000));
    assert_records_outage(&mut world, holder);
}

#[test]
fn a_node_that_starts_does_not_take_a_promise_for_a_holder() {
    let (mut world, holder) = with_one_possible_holder();
    let late = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    world.net.deaf.insert(holder);
    world.run_ms(5_000);
    world.crash(late);
    world.boot(late);
    assert_records_outage(&mut world, late);
}

#[test]
fn an_ordered_move_records_only_a_brief_outage() {
    let (mut world, holder) = settled(3);
    let to = (1..=3).map(NodeId).find(|id| *id != holder).unwrap();
    world.order(Act::Move { endpoint: www(), to });
    world.run_ms(10_000);
    assert_eq!(world.holders(), [to]);
    for (id, node) in &world.nodes {
        assert!(node.unserved_ms <= 150, "{id}: {} ms", node.unserved_ms);
    }
}

/// A plan that is never renewed is of no use after two changes of the voters.
#[test]
fn a_false_takeover_claim_does_not_block_plan_renewal() {
    let (mut world, holder) = settled(5);
    let claims: Falsify = |report| {
        for lease in &mut report.leases {
            lease.promised = Some((report.from, Epoch { rank: 1, ..lease.highest }));
        }
    };
    world.net.dishonest.insert(NodeId(5), (claims, None));
    world.run_ms(1_000);
    world.order(Act::Drain { node: NodeId(4), drained: true });
    world.run_ms(2_000);
    let state = world.state_at(world.log.len());
    assert!(
        state.plans[&www()].seats.iter().all(|successor| successor.node != NodeId(4)),
        "{:?}",
        state.plans
    );
    assert_eq!(world.holders(), [holder]);
}

/// In two-voter mode the endpoint is reserved for one node, but only while that node wants it.
#[test]
fn of_two_the_other_one_serves_what_the_holder_cannot() {
    let (mut world, holder) = settled(2);
    world.run_ms(60_000);
    assert_eq!(world.state_at(world.log.len()).config.pair, Some(holder));
    world.service(holder, false);
    let (successor, _) = world.until_served(Some(holder), 10_000);
    world.run_ms(60_000);
    assert_eq!(world.holders(), [successor]);
    world.service(holder, true);
    world.run_ms(1_000);
    world.order(Act::Drain { node: successor, drained: true });
    world.until_served(Some(successor), 10_000);
}

/// After a reboot, a voter agrees to no epoch of the plans that it knew, so it cannot witness this takeover.
#[test]
fn of_two_a_takeover_is_repeated_if_the_other_one_has_rebooted() {
    let (mut world, first) = settled(2);
    world.run_ms(60_000);
    let second = world.nodes.keys().copied().find(|node| *node != first).unwrap();
    for node in [second, first] {
        world.order(Act::Drain { node, drained: true });
        world.run_ms(2_000);
    }
    world.crash(first);
    world.crash(second);
    world.node(second).records = None;
    world.run_ms(10_000);
    world.boot(first);
    world.boot(second);
    world.run_ms(30_000);
    assert_eq!(world.holders(), []);

    world.order(Act::Drain { node: first, drained: false });
    world.run_ms(30_000);
    let plan = world.state_at(world.log.len()).plans[&www()].index;
    let status = world.nodes[&second].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "");
    let promised = status.own.lease(&www()).unwrap().promised;
    assert_eq!(promised.map(|(to, epoch)| (to, epoch.plan)), Some((first, plan)));
}

#[test]
fn a_late_record_of_one_takeover_does_not_undo_the_next() {
    let (mut world, first) = settled(5);
    world.lagging = world.nodes.keys().copied().collect();
    world.leader = world.nodes.keys().copied().next_back();
    let planned = |world: &World| world.state_at(world.log.len()).plans[&www()].seats[0].node;
    world.service(first, false);
    let (second, _) = world.until_served(Some(first), 3_000);
    world.run_ms(1_000);
    assert_eq!(planned(&world), second, "it is recorded, but nobody has applied that");
    world.service(second, false);
    let (third, _) = world.until_served(Some(second), 3_000);
    world.lagging.clear();
    world.publish();
    world.service(second, true);
    for _ in 0..100 {
        world.run_ms(100);
        assert_eq!(world.holders(), [third]);
    }
    assert_eq!(planned(&world), third);
}
