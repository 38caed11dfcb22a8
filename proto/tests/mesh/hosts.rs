//! Baselines, changed files and trials of firewall rules. The tests stand in for the scanner.

use crate::external_checks::{demoted, told};
use crate::world::{World, key, settled};
use stead_proto::command::{Command, Outcome, Refusal};
use stead_proto::features::firewall::FirewallTrial;
use stead_proto::features::firewall::spec::Firewall;
use stead_proto::features::integrity::baseline::{IntegritySeen, Item};
use stead_proto::features::integrity::comparison::{Found, Scan};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::{Event, Now, Observation};
use stead_proto::order::{Act, Order};
use stead_proto::reason::Reason;
use stead_proto::state::State;

const KEY: &str = "/keys key SHA256:new";
const JOB: &str = "/etc/cron.d/job";

#[test]
fn a_new_key_moves_the_site_and_is_told_even_while_another_change_is_open() {
    let (mut world, holder) = settled(3);
    scan(&mut world, holder, &[]);
    assert_eq!(state(&world).baselines.of[&holder].items.len(), 100);
    scan(&mut world, holder, &[JOB]);
    assert!(told(&world, &IncidentKind::Integrity(holder)).is_some() && !demoted(&world, holder));
    scan(&mut world, holder, &[JOB, KEY]);
    assert!(told(&world, &IncidentKind::Access(holder)).unwrap().lines[0].to_string().starts_with(KEY));
    assert_ne!(world.until_served(Some(holder), 3_000).0, holder);
    world.run_ms(660_000);
    assert!(demoted(&world, holder) && state(&world).isolations.is_empty());

    world.order(Act::AcceptFiles {
        node: holder,
        updates: [JOB, KEY].map(|name| (name.into(), Some(item()))).into(),
    });
    // Until it has compared again, the node reports what was just accepted.
    world.run_ms(2_000);
    assert!(told(&world, &IncidentKind::Access(holder)).is_none());
    scan(&mut world, holder, &[JOB, KEY]);
    world.run_ms(660_000);
    assert!(!demoted(&world, holder) && told(&world, &IncidentKind::Integrity(holder)).is_none());
}

#[test]
fn during_an_absence_changed_files_demote_a_server_unless_another_has_some_too() {
    for (changed, is_demoted) in [(1, true), (2, false)] {
        let (mut world, _) = settled(3);
        (1..=3).for_each(|node| scan(&mut world, NodeId(node), &[]));
        (1..=changed).for_each(|node| scan(&mut world, NodeId(4 - node), &[JOB]));
        assert!(!demoted(&world, NodeId(3)));
        world.order(Act::Away(Some(unix_ms(&world) + 600_000)));
        world.run_ms(5_000);
        assert_eq!(demoted(&world, NodeId(3)), is_demoted, "{changed}");
    }
}

#[test]
fn an_announcement_delays_the_incident_about_files_but_not_that_about_a_key() {
    let (mut world, node) = settled(3);
    scan(&mut world, node, &[]);
    world.order(Act::AnnounceChanges { node, until_unix_ms: unix_ms(&world) + 60_000 });
    world.run_ms(100);
    scan(&mut world, node, &[JOB, KEY]);
    assert!(told(&world, &IncidentKind::Access(node)).is_some());
    assert_eq!(told(&world, &IncidentKind::Integrity(node)), None);
    world.run_ms(60_000);
    assert!(told(&world, &IncidentKind::Integrity(node)).is_some());
    world.order(Act::AnnounceChanges { node, until_unix_ms: unix_ms(&world) + 60_000 });
    world.run_ms(5_000);
    assert!(told(&world, &IncidentKind::Integrity(node)).is_some(), "an open incident stays open");
    world.order(Act::AnnounceChanges { node, until_unix_ms: u64::MAX });
    assert!(!state(&world).baselines.is_announced(node, unix_ms(&world)), "it is too far away");
}

#[test]
fn a_new_key_on_every_server_leaves_the_site_served() {
    let (mut world, _) = settled(3);
    for names in [&[][..], &[KEY]] {
        (1..=3).for_each(|node| scan(&mut world, NodeId(node), names));
    }
    world.run_ms(60_000);
    assert_eq!(world.holders().len(), 1);
    assert!(
        world.leader.is_some_and(|leader| !demoted(&world, leader)) && state(&world).isolations.is_empty()
    );
}

#[test]
fn neither_a_server_nor_a_replay_can_put_a_key_into_a_complete_baseline() {
    let (mut world, node) = settled(3);
    scan(&mut world, node, &[]);
    let before = state(&world).baselines;
    let mut report =
        world.nodes[&node].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "").own;
    for (revision, name) in [(before.revision(node), KEY), (0, "package new")] {
        let updates = vec![(name.into(), Some(item()))];
        report.integrity = Some(IntegritySeen { revision, updates, ..IntegritySeen::default() }.into());
        let signed = key(u8::try_from(node.0).unwrap()).sign(world.cluster, &report).unwrap();
        assert!(stead_proto::evidence::verify(&state(&world), &signed).is_some());
        world.commit(&Command::Baseline(signed));
        assert_eq!(state(&world).baselines, before);
    }
}

#[test]
fn only_the_rules_on_trial_can_be_applied_and_any_can_be_removed() {
    let (world, _) = settled(3);
    let mut state = state(&world);
    let [mine, theirs] = [true, false].map(|ban| Firewall { ban, ..Firewall::for_site(&state.site) });
    let trial = |firewall: &Firewall| {
        Act::TryFirewall(Some(FirewallTrial { firewall: firewall.clone(), lasts_ms: 1 }))
    };
    let site = state.site.clone();
    let apply = |base, firewall| Act::Apply {
        base,
        site: Box::new(stead_proto::site::Site { firewall, ..site.clone() }),
        text: String::new(),
    };
    let untried = Outcome::Refused(Refusal::from(Reason::FirewallUntried));
    for (act, outcome) in [
        (apply(1, Some(mine.clone())), untried.clone()),
        (trial(&mine), Outcome::Done),
        (trial(&theirs), Outcome::Done),
        (apply(1, Some(mine)), untried.clone()),
        (apply(1, Some(theirs)), Outcome::Site(2)),
        (apply(2, None), Outcome::Site(3)),
        (Act::Rollback { base: 3, to: 2 }, untried),
    ] {
        let index = state.applied + 1;
        let command = Command::Order(
            key(99).sign(world.cluster, &Order { serial: world.now.as_ns() + index, act }).unwrap(),
        );
        assert_eq!(state.apply(index, &command.encode_for(state.version).unwrap()), outcome);
    }
}

/// Lets a node find a hundred ordinary files and these, and follows the baseline for five seconds.
pub(crate) fn scan(world: &mut World, node: NodeId, names: &[&str]) {
    let all = (0..100).map(|number| format!("/etc/{number}")).chain(names.iter().map(ToString::to_string));
    let found = |name: String| {
        let found = Found { item: item(), unix_ms: 1, grants_access: name == KEY, is_packaged: false };
        (name, found)
    };
    let scan = Scan { found: all.map(found).collect(), ..Scan::default() };
    for _ in 0..10 {
        let state = state(world);
        let seen = state.baselines.compare(node, &scan, &state.site.integrity, &state.login_digests()).seen();
        world.handle(node, Event::Observed(Observation::Integrity(Some(seen.into()))));
        world.run_ms(500);
    }
}

pub(crate) const fn unix_ms(world: &World) -> u64 {
    world.now.as_ns() / 1_000_000
}

fn item() -> Item {
    Item { digest: [1; 32], version: String::new() }
}

pub(crate) fn state(world: &World) -> State {
    world.state_at(world.log.len())
}
