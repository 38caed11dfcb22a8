//! A holder that waits for a fault to end, and an endpoint that returns home.

use crate::hosts::{state, unix_ms};
use crate::isolation::others;
use crate::jobs::{cold, run_until};
use crate::notifications::{name_recipient, titles};
use crate::rebuilds::{change_site, leave};
use crate::releases::add_release;
use crate::world::{World, settled, web, www};
use stead_proto::features::jobs::spec::{Job, JobTarget};
use stead_proto::features::placement::Hindrance;
use stead_proto::features::placement::spec::{Home, Patience, Placement};
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::IncidentKind;
use stead_proto::limits::DAY_MS;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::{Act, Drill};
use stead_proto::report::ServiceSeen;
use stead_proto::roster::Role;
use stead_proto::service::Service;

const HOME_AFTER_MS: u32 = 10_000;

#[test]
fn a_fault_moves_the_site_only_after_about_the_price_of_a_move() {
    let (mut world, _) = patient(Patience::Auto);
    let holder = state(&world).plans[&www()].seats[1].node;
    for step in [Drill::There(holder), Drill::Price(16_000), Drill::Over("passed".into())] {
        world.order(Act::Drill { endpoint: www(), step });
        world.run_ms(2_000);
    }
    assert_eq!(state(&world).moves[&www()].price_ms, Some(16_000));
    world.service(holder, false);
    assert_eq!(ms_until_moved(&mut world, holder, 11_000), 11_000);
    assert!(!world.node(holder).decided.holding_page);
    world.service(holder, true);
    world.run_ms(1_000);

    world.service(holder, false);
    let waited_ms = ms_until_moved(&mut world, holder, 60_000);
    assert!((12_000..13_500).contains(&waited_ms), "{waited_ms}");
}

#[test]
fn a_cheap_move_leaves_two_seconds_for_noticing_the_fault() {
    let (world, _) = patient(Patience::Auto);
    let mut state = state(&world);
    let mut patience_ms = |price_ms| {
        state.moves.entry(www()).or_default().price_ms = Some(price_ms);
        state.patience(&www()).unwrap().as_ms()
    };
    assert_eq!([1_300, 6_400, 16_000].map(&mut patience_ms), [3_000, 4_400, 12_000]);
}

#[test]
fn the_wait_begins_when_the_operator_leaves() {
    let (mut world, holder) = patient(Patience::Ms(5_000));
    world.handle(holder, Observation::Work(true).into());
    world.service(holder, false);
    world.run_ms(20_000);
    world.handle(holder, Observation::Work(false).into());
    assert!((60_000..61_500).contains(&ms_until_moved(&mut world, holder, 90_000)));
    assert!(state(&world).incidents.iter().all(|incident| incident.matter != IncidentKind::Demoted(holder)));
}

#[test]
fn a_script_that_has_stopped_the_application_is_waited_for_without_a_login() {
    let (mut world, holder) = patient(Patience::Ms(1_000));
    world.handle(holder, Observation::Stopped(["shop.service".into()].into()).into());
    world.service(holder, false);
    assert_eq!(ms_until_moved(&mut world, holder, 120_000), 120_000);
    assert!(!world.node(holder).decided.holding_page);
    world.handle(holder, Observation::Stopped([].into()).into());
    assert!((59_000..61_500).contains(&ms_until_moved(&mut world, holder, 90_000)));
}

#[test]
fn the_error_page_hides_no_application_that_answers() {
    let (mut world, holder) = patient(Patience::Ms(1_000));
    for node in Vec::from_iter(state(&world).candidates()) {
        world.handle(node, Observation::Answering { service: web(), is_answering: true }.into());
        world.service(node, false);
    }
    world.run_ms(10_000);
    assert_eq!(world.holders(), [holder]);
    assert!(!world.node(holder).decided.holding_page);
    world.handle(holder, Observation::Answering { service: web(), is_answering: false }.into());
    assert!(world.node(holder).decided.holding_page);
}

#[test]
fn a_fault_waits_for_a_scan_of_the_release_and_gets_a_minute_after_a_deployment() {
    for (answer, expected_ms) in [(Some(false), 0), (None, 3_000), (Some(true), 60_000)] {
        let (mut world, holder) = patient(Patience::Ms(1_000));
        add_release(&mut world);
        world.run_ms(1_000);
        world.service(holder, false);
        assert_eq!(ms_until_moved(&mut world, holder, 2_000), 2_000);
        if let Some(is_deployed) = answer {
            world.handle(holder, Observation::Deployed(is_deployed).into());
        }
        let waited_ms = ms_until_moved(&mut world, holder, 90_000);
        assert!((expected_ms..expected_ms + 1_500).contains(&waited_ms), "{answer:?}: {waited_ms}");
        assert_eq!(world.node(holder).decided.scans, 1);
    }
}

/// A new holder starts its jobs only once its database is writable. A fault before that is no deployment.
#[test]
fn a_job_that_has_not_run_yet_is_no_sign_of_a_deployment() {
    let (mut world, holder) = patient(Patience::Ms(5_000));
    add_release(&mut world);
    let (cron, target): (Name, _) = ("cron".parse().unwrap(), JobTarget::Unit("cron.service".into()));
    change_site(&mut world, |site| {
        let job = Some(Job { endpoint: www(), target: target.clone() });
        let service = Service { name: cron.clone(), job, restart: None, ..site.services[&web()].clone() };
        site.services.insert(cron.clone(), service);
    });
    let stopped = ServiceSeen::Down("inactive".into());
    for (scans, seen, expected) in [(1, stopped.clone(), vec![]), (2, ServiceSeen::Healthy, vec![target])] {
        for seen in [seen, stopped.clone()] {
            world.handle(holder, Event::Service { name: cron.clone(), seen: Some(seen) });
            world.run_ms(1_000);
        }
        for is_healthy in [false, true] {
            world.service(holder, is_healthy);
            world.run_ms(1_000);
        }
        let decided = &world.node(holder).decided;
        assert_eq!((decided.scans, &decided.scanned_jobs), (scans, &expected));
    }
}

#[test]
fn work_that_comes_again_and_again_adds_only_one_minute() {
    let (mut world, holder) = patient(Patience::Ms(5_000));
    world.service(holder, false);
    for has_moved in [false, true] {
        for (is_under_way, ms) in [(true, 1_000), (false, 35_000)] {
            world.handle(holder, Observation::Work(is_under_way).into());
            world.run_ms(ms);
        }
        assert_eq!(world.holders() != [holder], has_moved);
    }
}

#[test]
fn an_outage_without_an_incident_has_no_all_clear_before_a_time_of_calm() {
    for outage_ms in [9_000, 20_000] {
        let (mut world, holder) = patient(Patience::Ms(60_000));
        name_recipient(&mut world, "me");
        world.run_ms(1_000);
        world.service(holder, false);
        world.run_ms(outage_ms);
        world.service(holder, true);
        for count in [1, 2] {
            world.run_ms(15_000);
            assert_eq!(titles(&world).len(), count, "{outage_ms} ms: {:?}", titles(&world));
        }
    }
}

#[test]
fn nobody_waits_for_a_lost_holder() {
    let (mut world, holder) = patient(Patience::Auto);
    world.handle(holder, Observation::Work(true).into());
    world.crash(holder);
    assert!(world.until_served(Some(holder), 5_000).1 < 1_000);
}

#[test]
fn an_application_that_is_broken_everywhere_moves_the_others_once_and_hides_none() {
    let (mut world, holder, successor) = cold();
    let (other, job): (Name, _) =
        ("other".parse().unwrap(), Some(Job { endpoint: www(), target: JobTarget::Check }));
    change_site(&mut world, |site| {
        let service = Service { name: other.clone(), job, ..site.services[&web()].clone() };
        site.services.insert(other.clone(), service);
        site.endpoints.get_mut(&www()).unwrap().services.insert(other.clone());
    });
    for node in [holder, successor] {
        world.handle(node, Event::Service { name: other.clone(), seen: Some(ServiceSeen::Healthy) });
    }
    world.service(holder, false);
    run_until(&mut world, 100_000, None, |_| false);
    assert_eq!((world.holders(), world.node(successor).decided.holding_page), (vec![successor], false));
}

#[test]
fn the_site_comes_home_until_that_keeps_failing() {
    let (mut world, home) = with_home();
    for returns in [true, true, false] {
        let other = fail_for_a_moment(&mut world, home);
        let waited_ms = ms_until_moved(&mut world, other, 20_000);
        world.run_ms(2_000);
        assert!(waited_ms >= HOME_AFTER_MS.into());
        assert_eq!(world.holders() == [home], returns);
    }
    assert_eq!(state(&world).hindrance(&www(), home, unix_ms(&world)), Some(Hindrance::KeepsFailing));
}

#[test]
fn a_home_whose_application_keeps_failing_without_rehearsals_gets_one_try_a_week() {
    let (mut world, home) = with_home();
    for _ in 0..3 {
        assert_eq!(world.holders(), [home]);
        world.service(home, false);
        let (other, _) = world.until_served(Some(home), 5_000);
        world.run_ms(2_000);
        world.service(home, true);
        ms_until_moved(&mut world, other, 20_000);
        world.run_ms(2_000);
    }
    let hindrance_after = |days| state(&world).hindrance(&www(), home, unix_ms(&world) + days * DAY_MS);
    assert_eq!([0, 6].map(hindrance_after), [Some(Hindrance::KeepsFailing); 2]);
    assert_eq!(hindrance_after(7), None);
}

#[test]
fn a_home_that_was_lost_three_times_gets_the_site_again_a_day_later() {
    let (mut world, home) = with_home();
    for _ in 0..3 {
        assert_eq!(world.holders(), [home]);
        world.crash(home);
        let (other, _) = world.until_served(Some(home), 20_000);
        world.run_ms(5_000);
        world.boot(home);
        ms_until_moved(&mut world, other, 40_000);
        world.run_ms(2_000);
    }
    let (state, now) = (state(&world), unix_ms(&world));
    assert_eq!(state.hindrance(&www(), home, now), Some(Hindrance::KeepsFailing));
    assert_eq!(state.hindrance(&www(), home, now + DAY_MS), None);
}

#[test]
fn the_site_comes_home_during_an_absence() {
    let (mut world, home) = with_home();
    leave(&mut world, DAY_MS);
    let other = fail_for_a_moment(&mut world, home);
    ms_until_moved(&mut world, other, 20_000);
    world.run_ms(2_000);
    assert_eq!(world.holders(), [home]);
}

#[test]
fn the_site_does_not_go_to_a_home_that_could_not_get_the_lease() {
    let (mut world, home) = with_home();
    let [other, third] = others(&world, home).try_into().unwrap();
    world.leader = Some(other);
    world.tell_raft();
    world.order(Act::SetRole { node: home, role: Role::Learner });
    world.run_ms(10_000);
    assert_eq!(state(&world).config.voters, [other, third].into());
    assert_eq!(fail_for_a_moment(&mut world, home), other);

    world.net.cut.insert((home, third));
    assert_eq!(ms_until_moved(&mut world, other, 30_000), 30_000);
    world.net.cut.clear();
    ms_until_moved(&mut world, other, 20_000);
    world.run_ms(2_000);
    assert_eq!(world.holders(), [home]);
}

#[test]
fn the_site_stays_where_the_operator_works_or_has_put_it() {
    let (mut world, home) = with_home();
    let other = fail_for_a_moment(&mut world, home);
    world.handle(other, Observation::Work(true).into());
    assert_eq!(ms_until_moved(&mut world, other, 20_000), 20_000);

    world.order(Act::Move { endpoint: www(), to: other });
    world.run_ms(1_000);
    world.handle(other, Observation::Work(false).into());
    assert_eq!(ms_until_moved(&mut world, other, 20_000), 20_000);
    assert_eq!(state(&world).hindrance(&www(), home, unix_ms(&world)), Some(Hindrance::Ordered));
}

fn patient(patience: Patience) -> (World, NodeId) {
    placed(|_| Placement { patience: Some(patience), ..Placement::default() })
}

fn with_home() -> (World, NodeId) {
    placed(|server| Placement {
        home: Some(Home { server, after_ms: HOME_AFTER_MS }),
        ..Placement::default()
    })
}

/// `placement` gets the name of the holder.
fn placed(placement: impl Fn(Name) -> Placement) -> (World, NodeId) {
    let (mut world, _) = settled(3);
    let holder = world.holders()[0];
    let placement = placement(state(&world).members[&holder].name.clone());
    change_site(&mut world, |site| drop(site.placement.insert(www(), placement)));
    world.run_ms(1_000);
    (world, holder)
}

/// Returns the next holder.
fn fail_for_a_moment(world: &mut World, holder: NodeId) -> NodeId {
    world.service(holder, false);
    let (next, _) = world.until_served(Some(holder), 5_000);
    world.service(holder, true);
    next
}

fn ms_until_moved(world: &mut World, holder: NodeId, within_ms: u64) -> u64 {
    run_until(world, within_ms, None, |world| world.holders() != [holder])
}
