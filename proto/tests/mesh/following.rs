//! Releases that follow without an order, the way back, and rehearsals. The tests stand in for the servers' tasks, which may lie.

use crate::external_checks::told;
use crate::hosts::{self, state, unix_ms};
use crate::quarantine;
use crate::rebuilds::{change_site, leave, report};
use crate::releases::{LISTING, approved, begin, end_turn, standbys, turn};
use crate::world::{World, settled};
use stead_proto::features::release::spec::{Follow, ReleaseSpec};
use stead_proto::features::release::{Change, Comparison, Duty, Ending, OwnSeen, RehearsalSeen, Wish};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::RELEASES_KEPT_MAX;
use stead_proto::mesh::Observation;
use stead_proto::order::Act;

/// All servers have the signed release 1.
fn signed() -> (World, NodeId) {
    let (mut world, holder) = settled(3);
    let follow = Some(Follow { paths: ["/srv/shop".into()].into(), ..Follow::default() });
    let spec =
        ReleaseSpec { paths: ["/srv/shop".into()].into(), follow, rehearses: true, ..ReleaseSpec::default() };
    change_site(&mut world, |site| site.release = Some(spec.into()));
    begin(&mut world, holder, 1);
    finish(&mut world);
    (world, holder)
}

fn finish(world: &mut World) {
    while turn(world).is_some() {
        end_turn(world, Ending::Tested);
    }
}

/// Returns whether a sync has begun.
fn wish(world: &mut World, node: NodeId, fingerprint: u8) -> bool {
    let wish = Wish { after: state(world).releases.sync.unwrap().index, fingerprint: [fingerprint; 32] };
    report(world, node, Observation::OwnRelease(OwnSeen { wish: Some(wish), ..OwnSeen::default() }.into()));
    state(world).is_syncing()
}

fn deploy(world: &mut World, holder: NodeId, fingerprint: u8) {
    assert!(wish(world, holder, fingerprint));
    end_turn(world, Ending::Stored(LISTING));
    finish(world);
}

fn scan(world: &mut World, node: NodeId, fingerprint: u8) {
    let comparison = Comparison { fingerprint: [fingerprint; 32], ..Comparison::default() };
    report(world, node, Observation::Release(Some(comparison.into())));
}

#[test]
fn the_release_of_the_holder_follows_once_and_is_judged_by_the_signed_one() {
    let (mut world, holder) = signed();
    for fingerprint in [2, 3] {
        deploy(&mut world, holder, fingerprint);
        let release = state(&world).releases.approved.unwrap();
        assert_eq!((release.fingerprint[0], release.signed().fingerprint[0]), (fingerprint, 1));
    }
    world.run_ms(10_000);
    assert_eq!(turn(&world), None);
}

#[test]
fn nothing_follows_from_a_standby_during_an_absence_or_from_a_suspect_server() {
    let (mut world, holder) = signed();
    let standby = standbys(&world)[0];
    assert!(!wish(&mut world, standby, 2));
    leave(&mut world, 3_600_000);
    assert!(!wish(&mut world, holder, 2));

    let (mut world, holder) = signed();
    hosts::scan(&mut world, holder, &[]);
    hosts::scan(&mut world, holder, &["/usr/sbin/sshd"]);
    assert!(state(&world).is_suspect(holder) && !wish(&mut world, holder, 2));
}

#[test]
fn a_server_that_has_missed_a_release_gets_it_and_cannot_pass_on_its_own() {
    let (mut world, holder) = signed();
    let away = standbys(&world)[1];
    world.crash(away);
    world.run_ms(40_000);
    deploy(&mut world, holder, 2);
    world.boot(away);
    world.run_ms(10_000);
    assert!(state(&world).has_older_release(away) && !wish(&mut world, away, 3));
    assert!(wish(&mut world, away, 2));
    assert_eq!(end_turn(&mut world, Ending::Tested), away);
    assert_eq!((turn(&world), state(&world).has_older_release(away)), (None, false));
}

#[test]
fn the_signed_release_stays_among_the_kept_ones_and_an_order_goes_back_to_it() {
    let (mut world, holder) = signed();
    (2..9).for_each(|fingerprint| deploy(&mut world, holder, fingerprint));
    let kept = state(&world).releases.kept;
    assert_eq!((kept.len(), kept[0].release.fingerprint[0]), (RELEASES_KEPT_MAX, 1));
    world.order(Act::SyncKept { release: kept[0].release.index, on: [].into() });
    world.run_ms(1_000);
    assert_ne!(turn(&world), Some(holder));
    finish(&mut world);
    assert_eq!((approved(&world), state(&world).servers_without_approved_release()), (Some(1), Vec::new()));
}

#[test]
fn a_quarantine_takes_back_a_release_that_is_on_its_way() {
    let (mut world, holder) = signed();
    assert!(wish(&mut world, holder, 2));
    end_turn(&mut world, Ending::Stored(LISTING));
    quarantine::scan(&mut world, holder);
    let duty = state(&world).release_duty(turn(&world).unwrap());
    std::assert_matches!(duty, Some(Duty::InstallKept { release, .. }) if release.fingerprint[0] == 1);
    finish(&mut world);
    assert_eq!(approved(&world), Some(1));
}

#[test]
fn a_takeover_with_older_code_is_told() {
    let (mut world, holder) = signed();
    standbys(&world).into_iter().for_each(|node| scan(&mut world, node, 1));
    scan(&mut world, holder, 2);
    let change = Some(Change { since_unix_ms: 1, was_holder: true, waits: Some("you are away".into()) });
    report(&mut world, holder, Observation::OwnRelease(OwnSeen { change, ..OwnSeen::default() }.into()));
    world.crash(holder);
    world.run_ms(20_000);
    let line = told(&world, &IncidentKind::OlderRelease(world.holders()[0])).unwrap().lines[0].to_string();
    assert!(line.contains("older code"), "{line}");
}

#[test]
fn the_second_failure_of_a_rehearsal_is_an_incident_until_one_passes() {
    let (mut world, _) = signed();
    let (standby, mut seen) = (standbys(&world)[0], RehearsalSeen::default());
    scan(&mut world, standby, 1);
    let is_told = |failure: Option<&str>| {
        seen.record([1; 32], unix_ms(&world), failure.map_or(Ok(Vec::new()), |why| Err(why.into())));
        report(&mut world, standby, Observation::Rehearsal(Some(seen.clone().into())));
        told(&world, &IncidentKind::Rehearsal(standby)).is_some()
    };
    assert_eq!([Some("502"), Some("502"), None].map(is_told), [false, true, false]);
}
