//! Properly elected leaders that fail to commit required entries.

use std::collections::BTreeSet;

use stead_proto::command::{Command, PlanReason};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::{LEADER_REJECTED_FOR, LEADER_STALLED_AFTER};
use stead_proto::mesh::Event;
use stead_proto::order::{Act, Order};
use stead_proto::plan::Epoch;
use stead_proto::report::NodeFault;
use stead_proto::roster::Role;
use stead_proto::time::Span;

use crate::isolation::{others, until_refused};
use crate::world::{Falsify, World, key, settled, www};

/// Informs `nodes` of an order that is pending at the leader.
pub(crate) fn give_order(world: &mut World, nodes: &[NodeId]) {
    let order =
        Order { serial: world.now.as_ns() / 1_000, act: Act::Drain { node: NodeId(1), drained: true } };
    let signed = key(99).sign(world.cluster, &order).unwrap();
    assert_eq!(world.state_at(world.log.len()).check_order(&signed), Ok(()));
    for node in nodes {
        world.push(world.now, *node, Event::OrderWaits(Box::new(signed.clone())));
    }
}

/// Milliseconds until a node other than `not` leads.
pub(crate) fn until_led(world: &mut World, not: NodeId, within_ms: u64) -> Option<u64> {
    let begun = world.now;
    while world.now.since(begun).as_ms() < within_ms {
        if world.leader.is_some_and(|leader| leader != not) {
            return Some(world.now.since(begun).as_ms());
        }
        world.run_ms(10);
    }
    None
}

fn told(world: &World, node: NodeId) -> Option<(String, bool)> {
    let state = world.state_at(world.log.len());
    let incident = state.incidents.iter().rfind(|incident| incident.matter == IncidentKind::Neglect(node))?;
    Some((incident.lines[0].to_string(), incident.closed_unix_ms.is_some()))
}

#[test]
fn a_leader_that_keeps_an_isolation_out_of_the_log_is_deposed() {
    for nodes in [4, 5, 7] {
        let (mut world, _) = settled(nodes);
        let leader = world.leader.unwrap();
        let bad = others(&world, leader)[1];
        world.censors.insert(leader);
        world.net.equivocating.insert(bad, [0; 32]);
        until_refused(&mut world, bad, 4_000);
        let ms = until_led(&mut world, leader, 8_000).expect("another leader");
        assert!(ms > LEADER_STALLED_AFTER.as_ms() / 2, "n = {nodes}: {ms} ms");
        world.run_ms(3_000);
        let state = world.state_at(world.log.len());
        assert!(state.is_isolated(bad) && state.isolations.len() == 1, "n = {nodes}");
        let (why, _) = told(&world, leader).expect("an incident");
        let name = format!("n{}", bad.0);
        assert!(
            why.ends_with(&format!("the isolation of {name} for 3 s; the others elected another leader")),
            "{why}"
        );
    }
}

/// An incident about an isolated or removed node closes at once, so it would otherwise reopen in a loop.
#[test]
fn a_stalled_leader_incident_closes_when_the_node_is_isolated_or_removed() {
    for removed in [false, true] {
        let (mut world, _) = settled(5);
        let leader = world.leader.unwrap();
        let followers = others(&world, leader);
        give_order(&mut world, &followers);
        until_led(&mut world, leader, 8_000).expect("another leader");
        if removed {
            world.order(Act::SetRole { node: leader, role: Role::Learner });
            while world.state_at(world.log.len()).config.voters.contains(&leader) {
                world.run_ms(100);
            }
            world.order(Act::Remove(leader));
        } else {
            world.net.equivocating.insert(leader, [0; 32]);
            until_refused(&mut world, leader, 4_000);
        }
        world.run_ms(2_000);
        let state = world.state_at(world.log.len());
        assert_eq!((state.is_isolated(leader), state.members.contains_key(&leader)), (!removed, !removed));
        let told = state.incidents.iter().filter(|incident| incident.matter == IncidentKind::Neglect(leader));
        assert_eq!(told.map(|incident| incident.closed_unix_ms.is_some()).collect::<Vec<_>>(), [true]);
    }
}

#[test]
fn a_leader_that_drops_an_order_is_deposed_and_may_lead_again_later() {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let followers = others(&world, leader);
    give_order(&mut world, &followers);
    let ms = until_led(&mut world, leader, 8_000).expect("another leader");
    assert!((3_000..7_000).contains(&ms), "{ms} ms");
    world.run_ms(2_000);
    let (why, over) = told(&world, leader).expect("an incident");
    assert!(why.contains("a command of ann") && !over, "{why}");
    world.run_ms(LEADER_REJECTED_FOR.as_ms() + 4_000);
    assert!(told(&world, leader).unwrap().1);
    world.crash(world.leader.unwrap());
    world.run_ms(5_000);
    assert!(world.leader.is_some());
}

#[test]
fn a_leader_that_stalls_again_is_rejected_twice_as_long() {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let followers = others(&world, leader);
    give_order(&mut world, &followers);
    until_led(&mut world, leader, 8_000).expect("another leader");
    world.run_ms(LEADER_REJECTED_FOR.as_ms() + 8_000);
    world.leader = Some(leader);
    world.publish();
    world.run_ms(500);
    give_order(&mut world, &followers);
    until_led(&mut world, leader, 8_000).expect("another leader");
    world.run_ms(LEADER_REJECTED_FOR.as_ms() + 6_000);
    assert!(!told(&world, leader).unwrap().1);
    world.run_ms(LEADER_REJECTED_FOR.as_ms());
    assert!(told(&world, leader).unwrap().1);
}

#[test]
fn repeated_rejections_always_leave_an_electable_node() {
    for nodes in [3, 5] {
        let (mut world, _) = settled(nodes);
        for round in 0..6 {
            let leader = world.leader.unwrap();
            let followers = others(&world, leader);
            give_order(&mut world, &followers);
            let ms = until_led(&mut world, leader, 10_000);
            let rejected_leaders =
                world.nodes.values().map(|node| node.decided.rejected_leaders.clone()).collect::<Vec<_>>();
            let ms = ms.unwrap_or_else(|| {
                panic!("n = {nodes}, round {round}: {leader} of {:?}: {rejected_leaders:?}", world.leader)
            });
            assert!(ms < 7_000, "n = {nodes}: {ms} ms");
            // The new leader commits a newer order, which ends the wait.
            world.publish();
            world.run_ms(10);
            world.order(Act::Drain { node: followers[0], drained: true });
            world.run_ms(10);
        }
    }
}

#[test]
fn two_voters_never_depose_their_leader() {
    let (mut world, _) = settled(2);
    let leader = world.leader.unwrap();
    let followers = others(&world, leader);
    give_order(&mut world, &followers);
    assert_eq!(until_led(&mut world, leader, 10_000), None);
}

#[test]
fn one_node_cannot_depose_the_leader() {
    for nodes in [3, 5, 7] {
        let (mut world, _) = settled(nodes);
        let leader = world.leader.unwrap();
        let alone = others(&world, leader)[0];
        give_order(&mut world, &[alone]);
        assert_eq!(until_led(&mut world, leader, 25_000), None, "n = {nodes}");
        assert!(world.follows(alone), "n = {nodes}");
    }
}

/// Its heartbeats would prevent an election, although it can commit nothing.
#[test]
fn a_leader_whose_disk_is_full_steps_down_at_once() {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let full = |on| Event::Unwell { what: NodeFault::DiskFull, on };
    world.push(world.now, leader, full(true));
    let ms = until_led(&mut world, leader, 8_000).expect("another leader");
    assert!(ms < 3_000, "{ms} ms");
    // With free disk space it may lead again.
    assert!(world.nodes[&leader].decided.rejected_leaders.contains(&leader));
    world.push(world.now, leader, full(false));
    world.run_ms(10);
    assert!(!world.nodes[&leader].decided.rejected_leaders.contains(&leader));
}

#[test]
fn a_leader_that_commits_in_time_stays() {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let followers = others(&world, leader);
    for _ in 0..10 {
        give_order(&mut world, &followers);
        world.run_ms(LEADER_STALLED_AFTER.as_ms() - 500);
        world.order(Act::Drain { node: followers[0], drained: true });
        assert_eq!(until_led(&mut world, leader, 2_000), None);
    }
}

#[test]
fn invalid_orders_do_not_depose_the_leader() {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let serial = world.now.as_ns() / 1_000;
    let no_such_node = Order { serial, act: Act::Drain { node: NodeId(77), drained: true } };
    let fine = Order { serial, act: Act::Drain { node: NodeId(1), drained: true } };
    let replayed = Order { serial: 0, ..fine.clone() };
    for (signer, order) in [(99, &no_such_node), (98, &fine), (99, &replayed)] {
        let signed = key(signer).sign(world.cluster, order).unwrap();
        for node in others(&world, leader) {
            world.push(world.now, node, Event::OrderWaits(Box::new(signed.clone())));
        }
        assert_eq!(until_led(&mut world, leader, 8_000), None);
    }
}

#[test]
fn a_lagging_node_does_not_reject_the_leader() {
    let (mut world, _) = settled(5);
    let leader = world.leader.unwrap();
    let followers = others(&world, leader);
    let slow = followers[3];
    world.lagging.insert(slow);
    give_order(&mut world, &followers);
    world.run_ms(100);
    world.order(Act::Drain { node: followers[0], drained: true });
    world.run_ms(10_000);
    assert_eq!((world.leader, world.follows(slow)), (Some(leader), true));
}

/// The leader refreshes the plan every `every_ms` with itself first, but never gets the lease. Returns the
/// holders at the end.
fn replan(world: &mut World, every_ms: u64, within_ms: u64) -> Vec<NodeId> {
    let leader = world.leader.unwrap();
    world.net.asks_only.insert(leader, BTreeSet::new());
    let end = world.now.after(Span::from_ms(within_ms));
    while world.now < end {
        if world.leader == Some(leader) {
            let plan = world.state_at(world.log.len()).plans[&www()].clone();
            world.commit(&Command::Plan {
                endpoint: www(),
                parent: plan.index,
                seats: plan.seats,
                ground: PlanReason::Refresh,
                unix_ms: 0,
            });
        }
        world.run_ms(every_ms);
    }
    world.holders()
}

#[test]
fn a_leader_that_plans_an_unserved_endpoint_for_ever_is_deposed() {
    for (nodes, every_ms) in [(3, 30), (5, 100)] {
        let (mut world, holder) = settled(nodes);
        assert_eq!(world.leader, Some(holder));
        let served = replan(&mut world, every_ms, 5_000);
        assert!(served.len() == 1 && served[0] != holder, "n = {nodes}, each {every_ms} ms: {served:?}");
        assert_ne!(world.leader, Some(holder));
        let (why, _) = told(&world, holder).expect("an incident");
        assert!(why.contains("a stable failover plan"), "{why}");
    }
}

#[test]
fn a_voter_that_forgets_every_plan_neither_deposes_the_leader_nor_blocks_a_takeover() {
    let (mut world, holder) = settled(5);
    world.order(Act::Drain { node: NodeId(5), drained: true });
    let leader = NodeId(2);
    world.leader = Some(leader);
    world.publish();
    let forgets: Falsify = |report| {
        for lease in &mut report.leases {
            lease.highest = Epoch::last_of(u64::MAX);
        }
    };
    world.net.dishonest.insert(NodeId(5), (forgets, None));
    let before = world.log.len();
    world.run_ms(3_000);
    assert!(world.log.len() - before < 10, "{} entries", world.log.len() - before);
    world.crash(holder);
    let (_, ms) = world.until_served(Some(holder), 2_000);
    assert!(ms < 1_000, "{ms} ms");
    assert_eq!(world.leader, Some(leader));
}
