//! Permits for what runs only on the holder, and applications that are stopped on the standbys.

use crate::hosts::state;
use crate::isolation::others;
use crate::rebuilds::change_site;
use crate::restart::shut_down;
use crate::world::{World, settled, web, www};
use stead_proto::features::jobs::permits::{FROZEN_WITHIN, Permit, SUCCESSOR_WAITS};
use stead_proto::features::jobs::spec::{Job, JobTarget};
use stead_proto::features::jobs::{JobsSeen, LeaseEnd};
use stead_proto::features::placement::spec::Placement;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;
use stead_proto::roster::Role;
use stead_proto::time::Instant;

const STEP_MS: u64 = 50;

fn permit(world: &World, node: NodeId) -> Option<(u64, Permit)> {
    let node = world.nodes.get(&node).filter(|node| node.mesh.is_some())?;
    node.decided.jobs.get(&www()).map(|order| (order.serial, order.permit))
}

fn runs(world: &World, node: NodeId) -> bool {
    matches!(permit(world, node), Some((_, Permit::Run(_))))
}

fn tell(world: &mut World, node: NodeId, seen: JobsSeen) {
    world.handle(node, Observation::Jobs { endpoint: www(), seen: seen.into() }.into());
}

/// Runs until `is_done`, at most for `ms`, and returns the time. Jobs stop at once, except on `stubborn`.
pub(crate) fn run_until(
    world: &mut World,
    ms: u64,
    stubborn: Option<NodeId>,
    is_done: impl Fn(&World) -> bool,
) -> u64 {
    let (mut passed_ms, freezes) = (0, state(world).freezes_jobs(&www()));
    while passed_ms < ms && !is_done(world) {
        for node in Vec::from_iter(world.nodes.keys().copied()) {
            let Some((serial, _)) = permit(world, node) else { continue };
            let is_idle = !runs(world, node) && stubborn != Some(node);
            tell(world, node, JobsSeen { serial, is_idle, freezes, ..JobsSeen::default() });
        }
        world.run_ms(STEP_MS);
        passed_ms += STEP_MS;
    }
    passed_ms
}

/// Returns the holder, which has a permit, and its successor.
fn running() -> (World, NodeId, NodeId) {
    let (mut world, _) = settled(3);
    let holder = world.holders()[0];
    let successor = others(&world, holder)[0];
    assert!(run_until(&mut world, 3_000, None, |world| runs(world, holder)) < 3_000);
    (world, holder, successor)
}

#[test]
fn a_holder_that_stood_still_stops_serving_writing_and_its_jobs_when_it_withdraws() {
    let (mut world, holder, _) = running();
    let mesh = world.node(holder).mesh.take();
    world.run_ms(12_000);
    world.isolate(holder, true);
    world.node(holder).mesh = mesh;
    world.handle(holder, Event::Timer);
    let decided = &world.nodes[&holder].decided;
    assert!(!decided.joined);
    assert_eq!((decided.serves.len(), decided.written.len(), runs(&world, holder)), (0, 0, false));

    world.isolate(holder, false);
    world.run_ms(10_000);
    world.order(Act::Move { endpoint: www(), to: holder });
    world.run_ms(5_000);
    assert_eq!(world.holders(), [holder]);
    assert!(world.nodes[&holder].decided.written.contains(&www()));
}

#[test]
fn after_a_move_the_successor_waits_only_until_the_jobs_have_stopped() {
    let (mut world, holder, successor) = running();
    world.order(Act::Move { endpoint: www(), to: successor });
    assert_eq!(run_until(&mut world, 6_000, Some(holder), |world| runs(world, successor)), 6_000);
    assert_eq!((world.holders(), permit(&world, holder).unwrap().1), (vec![successor], Permit::Stop));
    assert!(run_until(&mut world, 6_000, None, |world| runs(world, successor)) <= 1_000);
}

#[test]
fn the_successor_of_a_silent_holder_waits_the_whole_time() {
    let (mut world, holder, successor) = running();
    world.crash(holder);
    let waited_ms = run_until(&mut world, 30_000, None, |world| runs(world, successor));
    assert!((0..1_500).contains(&(waited_ms - SUCCESSOR_WAITS.as_ms())), "{waited_ms}");
}

#[test]
fn the_successor_knows_for_how_long_cron_has_run_nowhere() {
    let (mut world, holder, successor) = running();
    let gap_on = |world: &World, node| world.nodes[&node].decided.jobs[&www()].cron_gap;
    run_until(&mut world, 2_000, None, |_| false);
    assert_eq!([gap_on(&world, holder), gap_on(&world, successor)], [None; 2], "nothing has moved");

    world.crash(holder);
    let waited_ms = run_until(&mut world, 30_000, None, |world| runs(world, successor));
    run_until(&mut world, 2_000, None, |_| false);
    let gap = gap_on(&world, successor).unwrap();
    assert!((waited_ms..waited_ms + 2_000).contains(&gap.to.since(gap.from).as_ms()), "{waited_ms}: {gap:?}");

    run_until(&mut world, 10_000, None, |_| false);
    assert_eq!(gap_on(&world, successor), Some(gap), "the last report of the lost holder counts once");
}

#[test]
fn a_skipped_run_of_cron_is_recorded_once_and_leaves_no_incident_open() {
    let (mut world, holder, _) = running();
    world.handle(holder, Observation::SkippedCron(Some("has skipped line 3".into())).into());
    run_until(&mut world, 20_000, None, |_| false);
    let state = state(&world);
    let skipped = Vec::from_iter(state.incidents.iter().filter(|it| it.matter == IncidentKind::CronSkipped));
    let [incident] = skipped[..] else { panic!("{skipped:?}") };
    assert!(incident.closed_unix_ms.is_some());
    assert!(incident.lines[0].to_string().ends_with(" has skipped line 3"), "{incident:?}");
}

#[test]
fn a_report_from_before_the_lease_proves_nothing() {
    let (mut world, holder, successor) = running();
    let third = others(&world, holder)[1];
    run_until(&mut world, 2_000, None, |_| false);
    world.crash(third);
    world.order(Act::Move { endpoint: www(), to: successor });
    assert!(run_until(&mut world, 30_000, None, |world| runs(world, successor)) >= SUCCESSOR_WAITS.as_ms());
}

#[test]
fn a_restarted_agent_takes_up_its_permit() {
    let (mut world, holder, successor) = running();
    run_until(&mut world, 1_000, Some(successor), |_| false);
    let Some((_, Permit::Run(at))) = permit(&world, holder) else { panic!("it runs") };
    shut_down(&mut world, holder, Event::Restart);
    world.boot(holder);
    world.run_ms(1_000);
    assert_eq!(permit(&world, holder).unwrap().1, Permit::Wait);
    tell(&mut world, holder, JobsSeen { inherited: Some(at), ..JobsSeen::default() });
    assert!(run_until(&mut world, 3_000, Some(successor), |world| runs(world, holder)) <= STEP_MS);
}

/// The application runs only on the holder.
pub(crate) fn cold() -> (World, NodeId, NodeId) {
    let (world, holder, successor) = running();
    (made_cold(world, holder), holder, successor)
}

pub(crate) fn made_cold(mut world: World, holder: NodeId) -> World {
    let job = Job { endpoint: www(), target: JobTarget::Unit("app.service".into()) };
    change_site(&mut world, |site| {
        let service = site.services.get_mut(&web()).unwrap();
        (service.job, service.restart) = (Some(job), None);
    });
    others(&world, holder).into_iter().for_each(|node| world.service(node, false));
    run_until(&mut world, 20_000, None, |_| false);
    world
}

#[test]
fn a_stopped_standby_is_no_incident_and_takes_over_from_a_failed_application() {
    let (mut world, holder, successor) = cold();
    assert_eq!(
        state(&world).incidents.iter().filter(|incident| incident.closed_unix_ms.is_none()).count(),
        0
    );
    world.service(holder, false);
    assert!(run_until(&mut world, 5_000, None, |world| runs(world, successor)) <= 2_000);
    assert!(world.node(successor).decided.holding_page, "until it has started");
    world.service(successor, true);
    run_until(&mut world, 100_000, None, |_| false);
    assert_eq!((world.holders(), world.node(successor).decided.holding_page), (vec![successor], false));
}

#[test]
fn a_holder_that_shuts_down_stays_until_its_successor_knows_that_the_jobs_have_ended() {
    for do_jobs_end in [true, false] {
        let (mut world, holder, successor) = cold();
        world.handle(holder, Event::Stop);
        let has_stopped = |world: &World| world.nodes[&holder].mesh.as_ref().unwrap().has_stopped();
        let stayed_ms = run_until(&mut world, 30_000, (!do_jobs_end).then_some(holder), has_stopped);
        assert!(stayed_ms <= if do_jobs_end { 2_000 } else { 6_100 }, "{stayed_ms}");
        world.crash(holder);
        let waited_ms = run_until(&mut world, 30_000, None, |world| runs(world, successor));
        assert_eq!(waited_ms < 1_000, do_jobs_end, "{waited_ms}");
    }
}

#[test]
fn an_application_that_starts_nowhere_is_tried_once_on_each_server() {
    let (mut world, holder, _) = cold();
    world.service(holder, false);
    run_until(&mut world, 280_000, None, |_| false);
    let moves =
        state(&world).incidents.iter().filter(|it| matches!(it.matter, IncidentKind::Move(_))).count();
    let demotions =
        state(&world).incidents.iter().filter(|it| matches!(it.matter, IncidentKind::Demoted(_))).count();
    assert_eq!((moves, demotions), (2, 0));
}

#[test]
fn an_application_that_starts_slowly_gets_minutes_unless_it_ends_again_and_again() {
    for crashes in [false, true] {
        let (mut world, holder, successor) = cold();
        world.service(holder, false);
        run_until(&mut world, 5_000, None, |world| runs(world, successor));
        for second in 0..90 {
            let (serial, run) = (permit(&world, successor).unwrap().0, if crashes { second / 5 } else { 0 });
            let runs = [(web(), run.to_string())].into();
            tell(&mut world, successor, JobsSeen { serial, runs, ..JobsSeen::default() });
            world.run_ms(1_000);
        }
        assert_eq!(world.holders() == [successor], !crashes);
    }
}

#[test]
fn an_application_that_has_failed_gets_no_minutes_when_its_handover_is_given_up() {
    let (mut world, holder, successor) = freezing();
    world.order(Act::SetRole { node: others(&world, holder)[1], role: Role::Witness });
    run_until(&mut world, SUCCESSOR_WAITS.as_ms() + 1_000, None, |_| false);
    world.service(holder, false);
    run_until(&mut world, 300, Some(holder), |_| false);
    world.net.cut.insert((successor, holder));
    run_until(&mut world, 10_000, Some(holder), |world| runs(world, holder));
    assert!(runs(&world, holder), "the handover is given up");
    world.net.cut.clear();

    let is_open =
        |world: &World| state(world).incidents.open(&IncidentKind::ServiceDown(holder, web())).is_some();
    for _ in 0..90 {
        let serial = permit(&world, holder).unwrap().0;
        let runs = [(web(), "1".to_owned())].into();
        tell(&mut world, holder, JobsSeen { serial, runs, freezes: true, ..JobsSeen::default() });
        world.run_ms(1_000);
        assert!(is_open(&world), "an application that starts does not work yet");
    }
    assert_ne!(world.holders(), [holder]);
}

/// The same as [`cold`], and the jobs are frozen when the lease ends.
fn freezing() -> (World, NodeId, NodeId) {
    let (mut world, holder, successor) = cold();
    start_once(&mut world);
    (world, holder, successor)
}

pub(crate) fn start_once(world: &mut World) {
    change_site(world, |site| {
        site.placement.insert(www(), Placement { starts_once: true, ..Placement::default() });
    });
    run_until(world, 2_000, None, |_| false);
}

#[test]
fn the_successor_of_a_holder_that_freezes_its_jobs_waits_less() {
    let (mut world, holder, successor) = freezing();
    world.crash(holder);
    run_until(&mut world, 5_000, None, |world| world.holders() == [successor]);
    let waited_ms = run_until(&mut world, 30_000, None, |world| runs(world, successor));
    assert!(
        (FROZEN_WITHIN.as_ms() - STEP_MS..FROZEN_WITHIN.as_ms() + 600).contains(&waited_ms),
        "{waited_ms}"
    );
}

/// Unlike [`run_until`], this tells the agents nothing, because each observation causes a report.
fn wait_in_silence(world: &mut World, is_done: impl Fn(&World) -> bool) -> u64 {
    let mut passed_ms = 0;
    while passed_ms < 30_000 && !is_done(world) {
        world.run_ms(10);
        passed_ms += 10;
    }
    passed_ms
}

#[test]
fn jobs_start_when_their_wait_ends_and_not_with_the_next_regular_report() {
    for last_report_ms in [1_200, 1_450] {
        let (mut world, holder, successor) = freezing();
        world.crash(holder);
        wait_in_silence(&mut world, |world| world.holders() == [successor]);
        run_until(&mut world, last_report_ms, None, |_| false);
        let waited_ms = last_report_ms + wait_in_silence(&mut world, |world| runs(world, successor));
        assert!(waited_ms.abs_diff(FROZEN_WITHIN.as_ms()) <= 30, "{waited_ms}");
    }
}

#[test]
fn idle_servers_answer_a_new_holder_at_once() {
    let (mut world, _, successor) = freezing();
    world.order(Act::Move { endpoint: www(), to: successor });
    run_until(&mut world, 5_000, None, |world| world.holders() == [successor]);
    let waited_ms = wait_in_silence(&mut world, |world| runs(world, successor));
    assert!(waited_ms <= 100, "{waited_ms}");
}

#[test]
fn such_a_holder_keeps_the_lease_while_its_jobs_stop() {
    for (is_stubborn, wanted_ms) in [(false, 0..1_000), (true, 8_000..9_000)] {
        let (mut world, holder, successor) = freezing();
        world.order(Act::Move { endpoint: www(), to: successor });
        let is_frozen =
            |world: &World| world.nodes[&holder].decided.lease_ends[&www()] == LeaseEnd::Moves(Instant::ZERO);
        let kept_ms = run_until(&mut world, 30_000, is_stubborn.then_some(holder), is_frozen);
        assert!(wanted_ms.contains(&kept_ms), "{kept_ms}");
        assert!(run_until(&mut world, 30_000, None, |world| runs(world, successor)) <= 1_000);
    }
}
