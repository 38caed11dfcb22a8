//! An incident that no operator answers begins an absence, and his answer ends it.

use crate::hosts::{state, unix_ms};
use crate::isolation::others;
use crate::rebuilds::{leave, report};
use crate::world::{World, settled, settled_at};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::absence::ANSWER_WITHIN_MS;
use stead_proto::id::NodeId;
use stead_proto::limits::DAY_MS;
use stead_proto::mesh::Observation;
use stead_proto::order::Act;

/// Loses a standby. Returns the holder.
fn lose_standby(world: &mut World) -> NodeId {
    let holder = world.holders()[0];
    world.crash(*others(world, holder).last().unwrap());
    world.run_ms(20_000);
    holder
}

fn is_silent(world: &World) -> bool {
    state(world).absence.is_some_and(|absence| absence.silence.is_some())
}

fn log_in(world: &mut World, node: NodeId) {
    report(world, node, Observation::Login(unix_ms(world)));
}

fn give_order(world: &mut World, node: NodeId) {
    world.order(Act::Drain { node, drained: false });
    world.run_ms(2_000);
}

#[test]
fn ten_minutes_without_an_answer_begin_an_absence_and_either_answer_ends_it() {
    for answer in [log_in, give_order] {
        let (mut world, _) = settled(3);
        let holder = lose_standby(&mut world);
        world.run_ms(ANSWER_WITHIN_MS - 30_000);
        assert!(!is_silent(&world));
        world.run_ms(30_000);
        assert!(is_silent(&world) && !state(&world).is_absence_declared());

        answer(&mut world, holder);
        assert_eq!(state(&world).absence, None);
        world.run_ms(ANSWER_WITHIN_MS + 10_000);
        assert_eq!(state(&world).absence, None, "he knows of this incident");
    }
}

#[test]
fn an_answer_in_time_prevents_it_but_not_one_from_before_the_incident() {
    for answer in [log_in, give_order] {
        for is_in_time in [true, false] {
            let (mut world, holder) = settled(3);
            answer(&mut world, holder);
            lose_standby(&mut world);
            if is_in_time {
                answer(&mut world, holder);
            }
            world.run_ms(ANSWER_WITHIN_MS);
            assert_eq!(is_silent(&world), !is_in_time);
        }
    }
}

#[test]
fn a_login_does_not_end_an_absence_that_an_admin_has_begun() {
    let (mut world, _) = settled(3);
    leave(&mut world, DAY_MS);
    let holder = lose_standby(&mut world);
    world.run_ms(ANSWER_WITHIN_MS);
    log_in(&mut world, holder);
    assert!(state(&world).is_absence_declared());
}

#[test]
fn a_mesh_with_an_older_release_begins_none() {
    let (mut world, _) = settled_at(3, MeshVersion(22));
    lose_standby(&mut world);
    world.run_ms(ANSWER_WITHIN_MS);
    assert_eq!(state(&world).absence, None);
}
