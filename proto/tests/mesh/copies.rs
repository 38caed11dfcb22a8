//! One node on two machines: a copy of its disk boots, or it has migrated and the old machine starts again.

use stead_proto::id::NodeId;
use stead_proto::mesh::Event;
use stead_proto::message::Message;
use stead_proto::order::Act;
use stead_proto::roster::Role;

use crate::isolation::others;
use crate::takeover::rejoins;
use crate::world::{World, settled};

fn joined(world: &World, node: NodeId) -> bool {
    world.nodes[&node].decided.joined
}

/// The disk of a node that is down boots on another machine.
fn move_and_boot(world: &mut World, node: NodeId) {
    world.node(node).moved = true;
    world.boot(node);
}

#[test]
fn a_node_on_a_new_machine_joins_after_ten_seconds_without_the_old_one() {
    for nodes in [2, 3, 5] {
        let (mut world, holder) = settled(nodes);
        world.crash(holder);
        move_and_boot(&mut world, holder);
        world.run_ms(9_500);
        assert!(!joined(&world, holder), "n = {nodes}");
        world.run_ms(1_500);
        assert!(joined(&world, holder), "n = {nodes}");
    }
}

#[test]
fn a_copy_does_not_join_while_the_original_may_have_a_majority() {
    let (mut world, holder) = settled(3);
    let unseen = others(&world, holder)[0];
    world.crash(holder);
    world.crash(unseen);
    move_and_boot(&mut world, holder);
    world.run_ms(120_000);
    assert!(!joined(&world, holder));
    world.boot(unseen);
    world.run_ms(12_000);
    assert!(joined(&world, holder));
}

#[test]
fn a_copy_that_lacks_entries_counts_as_an_old_image_while_nobody_leads() {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let [ahead, behind] = others(&world, leader)[..] else { panic!("two others") };
    // The original commits an entry with one peer, after its last report.
    world.lagging.extend([leader, behind]);
    world.order(Act::TryNotices);
    world.crash(leader);
    world.net.cut.extend([(ahead, behind), (behind, ahead)]);
    move_and_boot(&mut world, leader);
    rejoins(&mut world, leader);
}

#[test]
fn a_node_that_a_peer_refuses_waits_like_a_copy() {
    let (mut world, holder) = settled(3);
    world.crash(holder);
    world.isolate(holder, true);
    world.boot(holder);
    world.run_ms(100);
    world.push(world.now, holder, Event::Refused);
    world.run_ms(100);
    world.isolate(holder, false);
    world.run_ms(9_500);
    assert!(!joined(&world, holder));
    world.run_ms(1_500);
    assert!(joined(&world, holder));
}

#[test]
fn a_voter_without_a_majority_withdraws_and_rejoins_quickly() {
    let (mut world, holder) = settled(3);
    let alone = others(&world, holder)[0];
    world.isolate(alone, true);
    world.run_ms(5_000);
    assert!(joined(&world, alone), "a short pause must not make it withdraw");
    world.run_ms(2_000);
    assert!(!joined(&world, alone));
    assert!(others(&world, alone).iter().all(|node| joined(&world, *node)));
    world.isolate(alone, false);
    world.run_ms(300);
    assert!(joined(&world, alone));
}

/// A mesh in which one node has lost its vote.
fn with_learner(nodes: u64) -> (World, NodeId, NodeId) {
    let (mut world, holder) = settled(nodes);
    let learner = *others(&world, holder).last().unwrap();
    world.order(Act::SetRole { node: learner, role: Role::Learner });
    world.run_ms(30_000);
    assert!(!world.state_at(world.log.len()).config.voters.contains(&learner));
    (world, holder, learner)
}

#[test]
fn a_node_without_a_vote_withdraws_before_its_copy_can_join() {
    for nodes in [3, 4, 5] {
        let (mut world, _, learner) = with_learner(nodes);
        world.isolate(learner, true);
        world.run_ms(7_000);
        assert!(!joined(&world, learner), "n = {nodes}");
        world.isolate(learner, false);
        world.run_ms(300);
        assert!(joined(&world, learner), "n = {nodes}");
    }
}

#[test]
fn a_node_without_a_vote_stays_joined_with_half_of_the_voters() {
    let (mut world, holder, learner) = with_learner(3);
    world.crash(others(&world, holder)[0]);
    world.run_ms(20_000);
    assert!(joined(&world, learner), "a copy would need both voters");
}

#[test]
fn in_two_voter_mode_the_holder_stays_joined_without_its_peer() {
    let (mut world, holder) = settled(2);
    world.run_ms(30_000);
    assert_eq!(world.state_at(world.log.len()).config.pair, Some(holder));
    let other = others(&world, holder)[0];
    world.crash(other);
    world.run_ms(60_000);
    assert!(joined(&world, holder));
    assert_eq!(world.holders(), [holder]);
}

#[test]
fn the_copy_of_a_peer_that_waits_to_join_keeps_no_node_from_withdrawing() {
    let (mut world, holder) = settled(3);
    let alone = others(&world, holder)[0];
    world.isolate(alone, true);
    for _ in 0..35 {
        world.handle(alone, Event::Datagram { from: holder, bytes: Message::Recall.encode().unwrap() });
        world.run_ms(200);
    }
    assert!(!joined(&world, alone));
}

#[test]
fn the_copy_of_a_peer_lets_no_node_join_while_its_original_may_have_a_majority() {
    let (mut world, holder) = settled(3);
    let [copied, restarted] = others(&world, holder)[..] else { panic!("two others") };
    world.isolate(holder, true);
    world.crash(copied);
    move_and_boot(&mut world, copied);
    world.boot(restarted);
    world.run_ms(20_000);
    assert!(!joined(&world, restarted));
}

#[test]
fn all_nodes_can_move_to_new_machines_at_once() {
    let (mut world, _) = settled(3);
    let nodes = [1, 2, 3].map(NodeId);
    for node in nodes {
        world.crash(node);
    }
    for node in nodes {
        move_and_boot(&mut world, node);
    }
    world.run_ms(12_000);
    assert!(nodes.iter().all(|node| joined(&world, *node)));
}

#[test]
fn an_agent_that_stood_still_withdraws_before_it_reads_what_has_waited() {
    let (mut world, holder) = settled(3);
    let frozen = others(&world, holder)[0];
    let mesh = world.node(frozen).mesh.take();
    world.run_ms(12_000);
    world.node(frozen).mesh = mesh;
    world.handle(frozen, Event::Datagram { from: holder, bytes: Message::Challenge.encode().unwrap() });
    assert!(!joined(&world, frozen));
}
