//! Syncs, and incidents about releases. The tests stand in for the task that compares and installs them.

use crate::external_checks::told;
use crate::hosts::{scan, state};
use crate::rebuilds::{change_site, report};
use crate::world::{World, settled, www};
use stead_proto::command::Command;
use stead_proto::features::release::listing::{Blob, Difference, DifferenceKind};
use stead_proto::features::release::spec::ReleaseSpec;
use stead_proto::features::release::{Comparison, Duty, Ending, Progress};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::Observation;
use stead_proto::order::Act;

pub(crate) const LISTING: Blob = Blob { digest: [7; 32], bytes: 7 };
const JOB: &str = "/etc/cron.d/shop";

fn with_release() -> (World, NodeId) {
    let (mut world, holder) = settled(3);
    add_release(&mut world);
    (world, holder)
}

pub(crate) fn add_release(world: &mut World) {
    let spec = ReleaseSpec { paths: [JOB.into()].into(), ..ReleaseSpec::default() };
    change_site(world, |site| site.release = Some(spec.into()));
}

/// Orders a sync, and lets the source store its release.
pub(crate) fn begin(world: &mut World, from: NodeId, fingerprint: u8) {
    world.order(Act::Sync { from, fingerprint: [fingerprint; 32], on: [].into() });
    world.run_ms(1_000);
    assert_eq!(end_turn(world, Ending::Stored(LISTING)), from);
}

/// Returns the server that had it.
pub(crate) fn end_turn(world: &mut World, ending: Ending) -> NodeId {
    let node = turn(world).unwrap();
    tell(world, node, Progress::Ended(ending));
    node
}

pub(crate) fn tell(world: &mut World, node: NodeId, progress: Progress) {
    let index = state(world).releases.sync.unwrap().index;
    report(world, node, Observation::Sync { index, progress });
}

/// Fails if a second server has something to do.
pub(crate) fn turn(world: &World) -> Option<NodeId> {
    let state = state(world);
    let at_work =
        Vec::from_iter(state.members.keys().copied().filter(|node| state.release_duty(*node).is_some()));
    assert!(at_work.len() <= 1, "{at_work:?}");
    at_work.first().copied()
}

pub(crate) fn approved(world: &World) -> Option<u8> {
    state(world).releases.approved.map(|release| release.fingerprint[0])
}

fn compare(world: &mut World, node: NodeId, other: NodeId, count: u32) {
    let differences = vec![Difference { name: JOB.into(), kind: DifferenceKind::Changed }; count as usize];
    report(
        world,
        node,
        Observation::Release(Some(Comparison { other, differences, count, ..Comparison::default() }.into())),
    );
}

pub(crate) fn standbys(world: &World) -> Vec<NodeId> {
    state(world).plans[&www()].seats.iter().skip(1).map(|seat| seat.node).collect()
}

#[test]
fn a_release_reaches_one_server_at_a_time_and_the_holder_last_after_it_has_handed_over() {
    let (mut world, holder) = with_release();
    let [source, other] = standbys(&world)[..] else { panic!() };
    begin(&mut world, source, 1);
    assert_eq!(approved(&world), None);
    assert_eq!(end_turn(&mut world, Ending::Tested), other);
    assert_eq!((turn(&world), approved(&world), world.holders()), (Some(holder), Some(1), vec![holder]));
    tell(&mut world, holder, Progress::Installing);
    world.until_served(Some(holder), 3_000);
    end_turn(&mut world, Ending::Tested);
    assert_eq!(turn(&world), None);
}

#[test]
fn a_failure_or_a_silent_server_ends_the_sync_and_approves_nothing() {
    let (mut world, holder) = with_release();
    begin(&mut world, holder, 1);
    end_turn(&mut world, Ending::Failed("502".into()));
    assert_eq!((turn(&world), approved(&world)), (None, None));

    begin(&mut world, holder, 2);
    let lost = turn(&world).unwrap();
    world.crash(lost);
    world.run_ms(20_000);
    assert_eq!(turn(&world), Some(lost));
    world.run_ms(15_000);
    assert_eq!((turn(&world), approved(&world)), (None, None));

    begin(&mut world, holder, 3);
    assert_ne!(end_turn(&mut world, Ending::Same), lost);
    world.boot(lost);
    world.run_ms(10_000);
    assert_eq!((turn(&world), approved(&world), world.holders()), (None, Some(3), vec![holder]));
}

#[test]
fn only_the_servers_that_took_part_in_the_approving_sync_count_as_storing_its_release() {
    let (mut world, holder) = with_release();
    let without = |world: &World| state(world).servers_without_approved_release();
    assert_eq!(without(&world).len(), 3);
    let away = standbys(&world)[1];
    world.crash(away);
    world.run_ms(40_000);
    begin(&mut world, holder, 1);
    end_turn(&mut world, Ending::Same);
    world.boot(away);
    world.run_ms(10_000);
    assert_eq!((approved(&world), without(&world)), (Some(1), vec![away]));

    begin(&mut world, holder, 1);
    end_turn(&mut world, Ending::Same);
    let failed = end_turn(&mut world, Ending::Failed("no room".into()));
    assert_eq!(without(&world), [failed]);

    begin(&mut world, holder, 1);
    end_turn(&mut world, Ending::Same);
    end_turn(&mut world, Ending::Same);
    assert_eq!(without(&world), []);

    begin(&mut world, holder, 2);
    end_turn(&mut world, Ending::Failed("502".into()));
    assert_eq!((approved(&world), without(&world).len()), (Some(1), 0));
}

#[test]
fn neither_a_leader_nor_a_server_without_the_turn_can_make_a_server_install_something() {
    let (mut world, holder) = with_release();
    world.commit(&Command::Sync { reports: Vec::new() });
    assert_eq!(state(&world).releases, Default::default());
    begin(&mut world, holder, 1);
    let (first, other) = (turn(&world).unwrap(), Blob { digest: [9; 32], bytes: 9 });
    for node in [1, 2, 3].map(NodeId) {
        tell(&mut world, node, Progress::Ended(Ending::Stored(other)));
    }
    world.commit(&Command::Sync { reports: Vec::new() });
    let Some(Duty::Install { release, from }) = state(&world).release_duty(first) else { panic!() };
    assert_eq!(
        (release.listing, release.fingerprint, from, approved(&world)),
        (LISTING, [1; 32], holder, None)
    );
}

#[test]
fn another_scope_ends_the_sync_and_the_approval() {
    let (mut world, holder) = with_release();
    begin(&mut world, holder, 1);
    end_turn(&mut world, Ending::Same);
    change_site(&mut world, |site| site.charter.promote_after_ms += 1);
    assert_eq!(approved(&world), Some(1));
    change_site(&mut world, |site| site.release.as_mut().unwrap().ignore.extend(["tmp".into()]));
    assert_eq!((turn(&world), approved(&world)), (None, None));
}

#[test]
fn a_difference_that_outlasts_a_deployment_is_told_and_puts_that_server_last_but_moves_nothing() {
    let (mut world, holder) = with_release();
    let [next, last] = standbys(&world)[..] else { panic!() };
    let kind = IncidentKind::Release(next);
    compare(&mut world, next, holder, 5);
    world.run_ms(100_000);
    assert_eq!((told(&world, &kind), standbys(&world)), (None, vec![next, last]));
    world.run_ms(30_000);
    let line = told(&world, &kind).unwrap().lines[0].to_string();
    assert!(line.ends_with("/etc/cron.d/shop differs, and 2 more"), "{line}");
    assert_eq!((standbys(&world), world.holders()), (vec![last, next], vec![holder]));
    compare(&mut world, next, holder, 0);
    assert_eq!(told(&world, &kind), None);
}

#[test]
fn a_system_file_of_the_release_is_no_alarm_if_the_operator_has_accepted_it_on_the_source() {
    let (mut world, holder) = with_release();
    scan(&mut world, holder, &[JOB, "/etc/cron.d/other"]);
    standbys(&world).into_iter().for_each(|node| scan(&mut world, node, &[]));
    begin(&mut world, holder, 1);
    let node = end_turn(&mut world, Ending::Tested);
    scan(&mut world, node, &[JOB]);
    assert_eq!(told(&world, &IncidentKind::Integrity(node)), None);
    scan(&mut world, node, &[JOB, "/etc/cron.d/other"]);
    assert!(told(&world, &IncidentKind::Integrity(node)).is_some());
}
