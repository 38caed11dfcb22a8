//! One node on two machines: a copy of its disk boots, or it has migrated and the old machine starts again.

use stead_proto::id::NodeId;
use stead_proto::mesh::Event;

use crate::isolation::others;
use crate::world::{World, settled};

fn joined(world: &World, node: NodeId) -> bool {
    world.nodes[&node].joined
}

/// The disk of a node that is down boots on another machine.
fn move_and_boot(world: &mut World, node: NodeId) {
    world.node(node).moved = true;
    world.boot(node);
}

#[test]
fn who_boots_on_another_machine_takes_part_once_the_first_one_was_silent_for_ten_seconds() {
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
fn a_copy_takes_no_part_while_the_first_machine_may_have_a_majority_that_it_does_not_see() {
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
fn who_is_turned_away_by_a_peer_waits_like_a_copy_though_it_looks_like_the_same_machine() {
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
fn a_voter_that_hears_too_few_others_asks_before_it_goes_on_and_loses_no_time_by_it() {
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

#[test]
fn of_two_the_one_that_may_go_on_alone_does() {
    let (mut world, holder) = settled(2);
    world.run_ms(30_000);
    assert_eq!(world.state_at(world.log.len()).config.pair, Some(holder));
    let other = others(&world, holder)[0];
    world.crash(other);
    world.run_ms(60_000);
    assert!(joined(&world, holder));
    assert_eq!(world.holders(), [holder]);
}
