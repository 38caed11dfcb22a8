//! Logins and open ports. The tests stand in for each server's sshd and firewall.

use crate::external_checks::{demoted, known, state, told};
use crate::world::World;
use stead_proto::features::access::LoginResult;
use stead_proto::features::integrity::baseline::IntegritySeen;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;
use stead_proto::site::{Ports, Watch};
use stead_proto::time::Span;

const HALF_AN_HOUR_MS: u64 = 1_800_000;
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

#[test]
fn each_server_logs_in_to_each_other_twice_an_hour_and_only_if_the_site_says_so() {
    let mut world = mesh();
    assert_eq!(world.outside.access.logins, []);
    watch(&mut world, |watch| watch.login = Some("root".into()));
    world.run_ms(HALF_AN_HOUR_MS);
    assert_eq!(world.outside.access.logins.len(), 2 * 6);
}

#[test]
fn a_lockout_is_told_soon_after_the_files_change_and_ends_when_they_are_repaired() {
    let mut world = with_logins();
    change_sshd(&mut world, &[A, C], LoginResult::KeyRefused, 0);
    let incident = told(&world, &IncidentKind::LoginFails(B)).unwrap();
    assert!(incident.lines[0].to_string().contains("keys for root") && !demoted(&world, B));
    change_sshd(&mut world, &[A, C], LoginResult::Works, 3);
    assert_eq!(told(&world, &IncidentKind::LoginFails(B)), None);
}

#[test]
fn a_lockout_is_found_without_the_agent_of_that_server() {
    let mut world = with_logins();
    world.crash(B);
    world.outside.access.failures = [A, C].map(|from| ((from, B), LoginResult::NoShell)).into();
    world.run_ms(HALF_AN_HOUR_MS);
    assert!(told(&world, &IncidentKind::LoginFails(B)).is_some());
}

#[test]
fn one_server_whose_key_is_missing_causes_no_incident() {
    let mut world = with_logins();
    change_sshd(&mut world, &[A], LoginResult::KeyRefused, 2);
    assert_eq!(told(&world, &IncidentKind::LoginFails(B)), None);
}

#[test]
fn no_more_than_three_logins_fail_in_half_an_hour_however_often_the_files_change() {
    let mut world = with_logins();
    world.outside.access.logins.clear();
    for change in 0..130 {
        change_sshd(&mut world, &[A, C], LoginResult::KeyRefused, change % 2);
    }
    let times = Vec::from_iter(
        world.outside.access.logins.iter().filter(|(_, pair)| *pair == (A, B)).map(|(at, _)| *at),
    );
    assert!(
        times.len() > 3
            && times.windows(4).all(|four| four[3].since(four[0]) > Span::from_ms(HALF_AN_HOUR_MS))
    );
}

#[test]
fn a_server_that_accepts_a_wrong_key_is_demoted_and_not_isolated() {
    let mut world = with_logins();
    change_sshd(&mut world, &[A, C], LoginResult::WrongKeyAccepted, 0);
    assert!(told(&world, &IncidentKind::Access(B)).unwrap().lines[0].to_string().contains("a random key"));
    world.run_ms(660_000);
    assert!(demoted(&world, B) && state(&world).isolations.is_empty());
}

#[test]
fn a_port_is_an_incident_while_most_peers_can_connect_and_the_site_does_not_name_it() {
    let mut world = mesh();
    let is_told = |world: &World| told(world, &IncidentKind::OpenPorts(B)).is_some();
    world.outside.access.filtered.insert((A, B));
    world.handle(
        B,
        Event::Observed(Observation::Listening([22, 80, 6_379].map(|port| (port, "redis".into())).into())),
    );
    world.run_ms(10_000);
    assert!(!is_told(&world), "a firewall admits only one peer");

    world.outside.access.filtered.clear();
    world.run_ms(190_000);
    let lines = told(&world, &IncidentKind::OpenPorts(B)).unwrap().lines;
    assert!(lines.len() == 2 && lines[0].to_string().starts_with("port 6379 of n2 (redis)"), "{lines:?}");
    world.boot(A);
    world.run_ms(10_000);
    let all = state(&world).incidents;
    assert_eq!(
        all.iter().filter(|incident| incident.matter == IncidentKind::OpenPorts(B)).count(),
        1,
        "a restart does not end it"
    );

    watch(&mut world, |watch| watch.ports = vec![Ports::Tcp(6_000, 7_000)]);
    assert!(!is_told(&world));
}

fn mesh() -> World {
    known(3).0
}

fn with_logins() -> World {
    let mut world = mesh();
    watch(&mut world, |watch| watch.login = Some("root".into()));
    change_sshd(&mut world, &[], LoginResult::Works, 3);
    world
}

fn watch(world: &mut World, change: impl FnOnce(&mut Watch)) {
    let mut state = state(world);
    change(&mut state.site.watch);
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.run_ms(10_000);
}

/// From now on, B gives `result` to these peers, and reports this many login keys.
fn change_sshd(world: &mut World, peers: &[NodeId], result: LoginResult, login_keys: u16) {
    world.outside.access.failures = peers.iter().map(|from| ((*from, B), result)).collect();
    let revision = state(world).baselines.revision(B);
    world.handle(
        B,
        Event::Observed(Observation::Integrity(Some(
            IntegritySeen { revision, login_keys, ..Default::default() }.into(),
        ))),
    );
    world.run_ms(15_000);
}
