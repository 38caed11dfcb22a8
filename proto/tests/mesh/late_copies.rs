//! A primary is lost while no copy has all of its commits. The tests stand in for the keepers.

use crate::databases::{FLOOR, LATER, name, protected, record, report, tell};
use crate::hosts::{state, unix_ms};
use crate::jobs::run_until;
use crate::rebuilds::change_site;
use crate::world::{World, www};
use stead_proto::codec;
use stead_proto::command::{Command, Outcome};
use stead_proto::features::database::spec::{Alone, DatabaseSpec};
use stead_proto::features::database::{Change, DatabaseSeen, Position, Problem, Request, Stage};
use stead_proto::features::placement::spec::Patience;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;
use stead_proto::report::NodeFault;

const MINUTE_MS: u64 = 60_000;

/// The primary has written alone for so long. Returns it, the copy that it has dropped, and one that is further behind.
fn alone_for(ms: u64) -> (World, [NodeId; 3]) {
    let (mut world, all @ [primary, copy, other]) = protected(false);
    tell(&mut world, primary, LATER, Some(Change::Shrink([copy].into())));
    tell(&mut world, primary, Position { lsn: LATER.lsn + 100, ..LATER }, None);
    wait_at(&mut world, copy, LATER);
    wait_at(&mut world, other, FLOOR);
    world.run_ms(ms);
    (world, all)
}

fn wait_at(world: &mut World, node: NodeId, position: Position) {
    let record = record(world);
    let seen = DatabaseSeen {
        revision: record.revision,
        followed: record.epoch,
        stage: Stage::Waiting,
        position: Some(position),
        ..DatabaseSeen::default()
    };
    report(world, node, seen);
}

fn lines(world: &World) -> String {
    let state = state(world);
    let late = state.incidents.iter().filter(|incident| incident.matter == IncidentKind::LateCopy(name()));
    late.flat_map(|incident| &incident.lines).map(|line| format!("{line}\n")).collect()
}

#[test]
fn the_best_copy_takes_over_after_two_minutes_or_after_as_long_as_it_is_late() {
    for (late_ms, wait_ms) in [(5_000, 2 * MINUTE_MS), (5 * MINUTE_MS, 5 * MINUTE_MS)] {
        let (mut world, [primary, copy, other]) = alone_for(late_ms);
        world.crash(primary);

        world.run_ms(10_000);
        assert!(lines(&world).contains("stead database wait main"), "{}", lines(&world));
        world.run_ms(wait_ms - 15_000);
        assert_eq!(record(&world).primary, primary);

        world.run_ms(10_000);
        assert_eq!(record(&world).primary, copy);
        assert_eq!(record(&world).replace, [primary, other].into(), "they set their data aside");
        assert!(lines(&world).contains("with a late copy"), "{}", lines(&world));
    }
}

#[test]
fn a_primary_that_returns_in_time_stays() {
    let (mut world, [primary, ..]) = alone_for(5_000);
    world.crash(primary);
    world.run_ms(MINUTE_MS);
    world.boot(primary);
    tell(&mut world, primary, LATER, None);
    world.run_ms(5 * MINUTE_MS);
    assert_eq!((record(&world).primary, state(&world).primary_loss(&name())), (primary, None));
}

#[test]
fn the_operator_can_stop_the_takeover() {
    let (mut world, [primary, ..]) = alone_for(5_000);
    world.crash(primary);
    world.run_ms(10_000);
    world.order(Act::WaitForPrimary(name()));
    world.run_ms(20 * MINUTE_MS);
    assert_eq!(record(&world).primary, primary);
    assert!(lines(&world).contains("has decided to wait"), "{}", lines(&world));
}

#[test]
fn the_site_can_forbid_it() {
    let settings: [fn(&mut DatabaseSpec); 2] =
        [|spec| spec.waits_for_primary = true, |spec| spec.alone = Alone::Wait];
    for forbid in settings {
        let (mut world, [primary, ..]) = alone_for(5_000);
        change_site(&mut world, |site| site.databases.values_mut().for_each(forbid));
        world.crash(primary);
        world.run_ms(5 * MINUTE_MS);
        assert_eq!((record(&world).primary, lines(&world)), (primary, String::new()));
    }
}

#[test]
fn the_wait_is_longer_while_a_copy_with_all_commits_may_return() {
    let (mut world, [primary, copy, other]) = protected(false);
    wait_at(&mut world, other, FLOOR);
    report(&mut world, copy, DatabaseSeen::default());
    world.crash(primary);
    world.run_ms(14 * MINUTE_MS);
    assert_eq!(record(&world).primary, primary);
    world.run_ms(2 * MINUTE_MS);
    assert_eq!(record(&world).primary, other);
}

#[test]
fn a_copy_that_alone_has_lost_the_primary_never_takes_over() {
    let (mut world, [primary, copy, _]) = alone_for(5_000);
    world.net.cut.extend([(primary, copy), (copy, primary)]);
    world.run_ms(5 * MINUTE_MS);
    assert_eq!((record(&world).primary, lines(&world)), (primary, String::new()));
}

#[test]
fn a_leader_cannot_shorten_the_wait() {
    let (mut world, [primary, ..]) = alone_for(5_000);
    world.crash(primary);
    world.run_ms(MINUTE_MS);
    let mut entries = world.log.iter().map(|entry| codec::decode(entry, COMMAND_FRAME_BYTES_MAX).unwrap());
    let Some(Command::LateCopy { database, reports, .. }) =
        entries.rfind(|it| matches!(it, Command::LateCopy { .. }))
    else {
        panic!("the takeover is announced");
    };
    let early = Command::LateCopy { database, reports, unix_ms: unix_ms(&world) + 60 * MINUTE_MS };
    let outcome = state(&world).apply(9_999, &codec::encode(&early, COMMAND_FRAME_BYTES_MAX).unwrap());
    assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
}

#[test]
fn a_full_primary_gives_way_to_a_late_copy_only_if_it_cannot_let_that_catch_up() {
    for (stage, has_failed) in [(Stage::Switching, true), (Stage::Primary, true), (Stage::Primary, false)] {
        let (mut world, [primary, copy, _]) = alone_for(5_000);
        let seen = DatabaseSeen {
            revision: record(&world).revision,
            stage,
            position: Some(Position { lsn: LATER.lsn + 100, ..LATER }),
            problem: has_failed.then(|| Problem::Failed("cannot set up replication".into())),
            ..DatabaseSeen::default()
        };
        report(&mut world, primary, seen);
        world.handle(primary, Observation::FullDisk(true).into());
        world.run_ms(3 * MINUTE_MS);
        assert_eq!(record(&world).primary, if has_failed { copy } else { primary }, "{}", lines(&world));
    }
}

#[test]
fn a_primary_that_fails_to_start_does_not_prolong_the_wait_by_asking_again() {
    let (mut world, [primary, copy, _]) = alone_for(5_000);
    world.handle(primary, Observation::FullDisk(true).into());
    for _ in 0..4 {
        let revision = record(&world).revision;
        let seen = DatabaseSeen {
            revision,
            stage: Stage::Waiting,
            position: Some(LATER),
            request: Some(Request { revision, nonce: 1, change: Change::Promote }),
            problem: Some(Problem::Failed("cannot promote the copy".into())),
            ..DatabaseSeen::default()
        };
        report(&mut world, primary, seen);
        assert!(record(&world).revision > revision, "the log grants each request");
        wait_at(&mut world, copy, LATER);
        world.run_ms(35_000);
    }
    assert_eq!(record(&world).primary, copy, "{}", lines(&world));
}

/// Its log does not have the takeover. Any other holder would be the victim of a lie.
#[test]
fn only_a_holder_that_stores_nothing_believes_a_copy_that_it_has_taken_over() {
    for stores_nothing in [false, true] {
        let (mut world, [primary, copy, _]) = alone_for(5_000);
        change_site(&mut world, |site| {
            site.placement.entry(www()).or_default().patience = Some(Patience::Ms(20_000));
            site.databases.values_mut().for_each(|spec| spec.is_direct = true);
        });
        world.handle(primary, Observation::FullDisk(true).into());
        world.handle(primary, Event::Unwell { what: NodeFault::DiskFull, on: stores_nothing });
        world.run_ms(5_000);
        assert_eq!(world.holders(), [primary]);

        let revision = record(&world).revision + 1;
        report(&mut world, copy, DatabaseSeen { revision, stage: Stage::Primary, ..DatabaseSeen::default() });
        let kept_ms = run_until(&mut world, 5_000, None, |world| world.holders() != [primary]);
        assert_eq!(kept_ms < 5_000, stores_nothing);
    }
}
