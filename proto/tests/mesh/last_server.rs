//! Two of three nodes are lost, a minute apart (rule P19). The world checks at each step that at most one serves.

use crate::hosts::state;
use crate::isolation::{flood, flooding, others};
use crate::rebuilds::change_site;
use crate::world::{World, settled};
use stead_proto::config::Change;
use stead_proto::id::NodeId;
use stead_proto::mesh::Now;
use stead_proto::order::Act;
use stead_proto::roster::Role;

const MINUTE_MS: u64 = 60_000;

#[test]
fn the_holder_outlives_both_others_and_all_vote_again_in_either_order_of_returns() {
    for (first, is_back_first) in [(1, true), (1, false), (2, true), (3, false)] {
        let (mut world, first) = (with_rule(), NodeId(first));
        let holder = lose(&mut world, first);
        let second = others(&world, holder).into_iter().find(|node| *node != first).unwrap();
        assert_eq!(lose(&mut world, second), holder);
        for node in if is_back_first { [first, second] } else { [second, first] } {
            assert_eq!(state(&world).config.voters, [holder].into());
            world.boot(node);
            world.service(node, true);
            world.run_ms(MINUTE_MS);
            assert_eq!(world.holders(), [holder]);
        }
        assert_eq!(state(&world).config.voters.len(), 3);
    }
}

#[test]
fn nobody_takes_over_from_a_holder_that_may_go_on_alone() {
    let mut world = with_rule();
    let holder = lose(&mut world, NodeId(3));
    world.isolate(holder, true);
    world.boot(NodeId(3));
    world.run_ms(20_000);
    assert_eq!(world.holders(), [holder]);
}

#[test]
fn a_server_that_returns_and_does_not_hear_the_holder_is_not_the_second_voter() {
    let mut world = with_rule();
    let lost = others(&world, world.holders()[0])[0];
    let holder = lose(&mut world, lost);
    world.net.cut.insert((holder, lost));
    world.boot(lost);
    world.service(lost, true);
    for _ in 0..60 {
        world.run_ms(1_000);
        assert_ne!(state(&world).config.voters, [holder, lost].into());
        assert_eq!(world.holders(), [holder]);
    }
}

#[test]
fn all_vote_again_although_one_voter_does_not_hear_the_server_that_returns() {
    let mut world = with_rule();
    let lost = *others(&world, world.holders()[0]).last().unwrap();
    let holder = lose(&mut world, lost);
    let other = others(&world, holder).into_iter().find(|node| *node != lost).unwrap();
    world.net.cut.insert((lost, other));
    world.boot(lost);
    world.service(lost, true);
    world.run_ms(MINUTE_MS);
    assert_eq!(state(&world).config.voters.len(), 3);
}

#[test]
fn a_witness_keeps_its_vote_for_an_hour() {
    let mut world = with_rule();
    let holder = world.holders()[0];
    let witness = *others(&world, holder).last().unwrap();
    world.order(Act::SetRole { node: witness, role: Role::Witness });
    world.run_ms(1_000);
    world.crash(witness);
    world.run_ms(59 * MINUTE_MS);
    assert_eq!(state(&world).config.voters.len(), 3);
    world.run_ms(2 * MINUTE_MS);
    assert_eq!(state(&world).config.voters, [holder].into());
}

#[test]
fn a_holder_under_suspicion_does_not_get_the_only_vote() {
    let mut world = with_rule();
    let holder = world.holders()[0];
    let lost = *others(&world, holder).last().unwrap();
    world.crash(lost);
    flood(&mut world, holder, &flooding());
    world.run_ms(MINUTE_MS);
    assert_ne!(state(&world).config.voters, [holder].into());
}

#[test]
fn a_holder_cannot_take_the_votes_on_its_own_word() {
    let mut world = with_rule();
    let holder = world.holders()[0];
    let (state, [other, victim]) = (state(&world), others(&world, holder).try_into().unwrap());
    let now = Now { at: world.now, unix_ms: 0 };
    let mut report = |node: NodeId, silent_ms| {
        let mut report = world.node(node).mesh.as_ref().unwrap().status(now, "").own;
        report
            .reach
            .iter_mut()
            .filter(|(to, _)| *to == victim)
            .for_each(|(_, reach)| reach.heard_ms_ago = silent_ms);
        (node, report)
    };
    let [lie, agreed] = [0, 40_000].map(|ms| [report(holder, 40_000), report(other, ms)].into());
    assert!(state.check_change(Change::Remove(victim), &lie).is_err());
    assert!(state.check_change(Change::Remove(victim), &agreed).is_ok());
    assert!(state.check_change(Change::Remove(other), &agreed).is_err());
}

fn with_rule() -> World {
    let (mut world, _) = settled(3);
    change_site(&mut world, |site| site.charter.last_server = true);
    world.run_ms(1_000);
    world
}

/// Returns the holder of a minute later.
fn lose(world: &mut World, node: NodeId) -> NodeId {
    world.crash(node);
    world.run_ms(MINUTE_MS);
    world.holders()[0]
}
