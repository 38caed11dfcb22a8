//! A holder with a SQLite database sends its last changes before it releases the lease, or calls the move off.

use crate::hosts::state;
use crate::isolation::others;
use crate::jobs::run_until;
use crate::rebuilds::change_site;
use crate::world::{World, member, settled_at, www};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::handover::Obstacle;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::features::jobs::permits::Permit;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Now, Observation};
use stead_proto::order::Act;

/// Returns the holder and its successor.
fn with_sqlite(version: MeshVersion) -> (World, NodeId, NodeId) {
    let (mut world, _) = settled_at(3, version);
    let holder = world.holders()[0];
    let on = world.nodes.keys().map(|node| member(node.0).name).collect();
    let spec = FilesSpec {
        acknowledged: Vec::new(),
        intake: Intake::default(),
        kind: FilesKind::Sqlite { endpoint: www() },
        on,
        path: "/srv/db".into(),
        every_ms: 5_000,
    };
    change_site(&mut world, |site| drop(site.files.insert(www(), spec)));
    let successor = others(&world, holder)[0];
    (world, holder, successor)
}

fn pass_ms(world: &mut World, ms: u64) {
    run_until(world, ms, None, |_| false);
}

#[test]
fn nobody_serves_until_the_successor_has_the_last_changes() {
    let causes: [fn(&mut World, NodeId, NodeId); 4] = [
        |world, _, to| world.order(Act::Move { endpoint: www(), to }),
        |world, node, _| world.order(Act::Drain { node, drained: true }),
        |world, holder, _| world.service(holder, false),
        |world, holder, _| world.handle(holder, Event::Stop),
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let (mut world, holder, successor) = with_sqlite(MeshVersion::NEWEST);
        cause(&mut world, holder, successor);
        run_until(&mut world, 2_000, Some(holder), |_| false);
        assert!(world.node(holder).decided.handovers.is_empty(), "cause {number}: a job still runs");
        pass_ms(&mut world, 5_000);
        assert_eq!(world.holders(), [], "cause {number}");
        let handover = world.node(holder).decided.handovers[&www()];
        world.handle(holder, Observation::Sent { name: www(), begun: handover.begun, result: Ok(()) }.into());
        assert_eq!(
            (world.until_served(Some(holder), 50).0, handover.to),
            (successor, successor),
            "cause {number}"
        );
    }
}

#[test]
fn the_holder_serves_again_if_its_successor_is_lost() {
    let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
    world.order(Act::Move { endpoint: www(), to });
    pass_ms(&mut world, 1_000);
    world.crash(to);
    pass_ms(&mut world, 3_000);
    assert_eq!((world.holders(), world.node(holder).decided.handovers.len()), (vec![holder], 0));
    assert_stays(&mut world, holder, "did not answer");
}

/// It serves, runs its jobs, and the log names it as the writer again and says why.
fn assert_stays(world: &mut World, holder: NodeId, why: &str) {
    pass_ms(world, 20_000);
    let state = state(world);
    assert_eq!(world.holders(), [holder], "{why}");
    assert_eq!(state.files_holder(&www()).unwrap().0, holder, "{why}");
    assert!(matches!(world.node(holder).decided.jobs[&www()].permit, Permit::Run(_)), "{why}");
    let incidents = format!("{:?}", state.incidents);
    assert!(incidents.contains("MoveCalledOff") && incidents.contains(why), "{why}: {incidents}");
}

fn report_sent(world: &mut World, holder: NodeId, result: Result<(), Obstacle>) {
    let begun = world.node(holder).decided.handovers[&www()].begun;
    world.handle(holder, Observation::Sent { name: www(), begun, result }.into());
}

fn report_files(world: &mut World, node: NodeId, seen: FilesSeen) {
    world.handle(node, Observation::Files { name: www(), seen: seen.into() }.into());
}

#[test]
fn a_move_is_called_off_whichever_side_keeps_the_changes_from_arriving() {
    type Fault = fn(&mut World, NodeId, NodeId);
    let faults: [(Fault, &str); 5] = [
        (|world, holder, _| report_sent(world, holder, Err(Obstacle::CannotRead)), "cannot read"),
        (|world, holder, _| report_sent(world, holder, Err(Obstacle::StillWritten)), "kept writing"),
        (
            |world, holder, _| {
                report_files(world, holder, FilesSeen { is_held: true, ..FilesSeen::default() })
            },
            "is held",
        ),
        (
            |world, _, to| {
                report_files(world, to, FilesSeen { problem: Some("full".into()), ..FilesSeen::default() })
            },
            "cannot store",
        ),
        (|world, _, _| pass_ms(world, 61_000), "in time"),
    ];
    for (fault, why) in faults {
        let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
        world.order(Act::Move { endpoint: www(), to });
        pass_ms(&mut world, 2_000);
        assert_eq!((world.holders(), world.node(to).decided.written.len()), (vec![], 0));
        fault(&mut world, holder, to);
        assert_stays(&mut world, holder, why);
    }
}

#[test]
fn the_log_says_why_a_move_was_called_off_even_if_the_holders_report_is_late() {
    let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
    assert_ne!(world.leader, Some(to));
    world.order(Act::Move { endpoint: www(), to });
    pass_ms(&mut world, 2_000);
    world.net.mute.insert(holder);
    report_sent(&mut world, holder, Err(Obstacle::CannotRead));
    pass_ms(&mut world, 700);
    world.net.mute.clear();
    assert_stays(&mut world, holder, "cannot read");
}

#[test]
fn a_move_is_called_off_if_its_successor_never_asks() {
    let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
    world.net.asks_only.insert(to, [].into());
    world.order(Act::Move { endpoint: www(), to });
    pass_ms(&mut world, 45_000);
    assert_stays(&mut world, holder, "is not ready");
}

#[test]
fn a_move_that_was_called_off_can_be_ordered_again() {
    let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
    for (result, serves) in [(Err(Obstacle::Slow), holder), (Ok(()), to)] {
        world.order(Act::Move { endpoint: www(), to });
        pass_ms(&mut world, 2_000);
        report_sent(&mut world, holder, result);
        pass_ms(&mut world, 5_000);
        assert_eq!(world.holders(), [serves]);
    }
}

#[test]
fn the_successor_tells_of_an_ordered_move_that_ended_without_the_last_changes() {
    type End = fn(&mut World, NodeId);
    let ends: [(End, bool); 4] = [
        (|world, holder| report_sent(world, holder, Ok(())), false),
        (|world, holder| world.crash(holder), true),
        (|world, holder| world.isolate(holder, true), true),
        (
            |world, holder| {
                world.handle(holder, Event::Stop);
                report_sent(world, holder, Err(Obstacle::CannotRead));
            },
            true,
        ),
    ];
    for (number, (end, is_cut_short)) in ends.into_iter().enumerate() {
        let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
        world.order(Act::Move { endpoint: www(), to });
        pass_ms(&mut world, 2_000);
        let order = state(&world).plans[&www()].origin();
        end(&mut world, holder);
        pass_ms(&mut world, 5_000);
        assert_eq!(world.holders(), [to], "end {number}");
        let report =
            world.nodes[&to].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "").own;
        assert_eq!(report.called_off(&www(), order).is_some(), is_cut_short, "end {number}");
        assert!(!format!("{:?}", state(&world).incidents).contains("MoveCalledOff"), "end {number}");
    }
}

#[test]
fn a_forced_move_a_failure_and_an_earlier_version_move_the_site_anyhow() {
    type Cause = fn(&mut World, NodeId, NodeId);
    let causes: [(MeshVersion, Cause, u64); 4] = [
        (MeshVersion::NEWEST, |world, _, to| world.order(Act::ForceMove { endpoint: www(), to }), 29_000),
        (MeshVersion::NEWEST, |world, holder, _| world.service(holder, false), 29_000),
        (MeshVersion(16), |world, _, to| world.order(Act::Move { endpoint: www(), to }), 29_000),
        (MeshVersion(10), |world, _, to| world.order(Act::Move { endpoint: www(), to }), 200),
    ];
    for (version, cause, ms) in causes {
        let (mut world, holder, to) = with_sqlite(version);
        cause(&mut world, holder, to);
        pass_ms(&mut world, ms);
        assert_eq!(world.holders().is_empty(), version > MeshVersion(10));
        pass_ms(&mut world, 3_000);
        assert_eq!(world.holders(), [to]);
    }
}

#[test]
fn jobs_get_minutes_to_stop_in_a_planned_move_and_nobody_suspects_the_holder() {
    let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
    pass_ms(&mut world, 2_000);
    world.order(Act::Move { endpoint: www(), to });
    run_until(&mut world, 280_000, Some(holder), |_| false);
    let decided = &world.node(holder).decided;
    assert!(matches!(decided.jobs[&www()].permit, Permit::Finish(_)) && decided.handovers.is_empty());
    assert_eq!(world.holders(), []);
    run_until(&mut world, 21_000, Some(holder), |_| false);
    assert_stays(&mut world, holder, "did not stop");
}

#[test]
fn after_a_failure_a_job_that_is_never_seen_to_stop_does_not_hold_the_changes_back() {
    let (mut world, holder, _) = with_sqlite(MeshVersion::NEWEST);
    world.service(holder, false);
    run_until(&mut world, 9_000, Some(holder), |_| false);
    assert_eq!(world.node(holder).decided.handovers.len(), 1);
}
