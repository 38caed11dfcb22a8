//! Two voters with a DNS record as their third vote. The DNS service takes 800 ms for each request.

use crate::notifications::{name_recipient, titles};
use crate::world::{World, settled, www};
use stead_proto::command::{Command, PlanReason};
use stead_proto::config::Config;
use stead_proto::dns::{self, Dns};
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use stead_proto::plan::Plan;
use stead_proto::roster::Role;
use stead_proto::site::{Driver, Site};

const HOST: &str = "www.example.org";

fn at(service: &str) -> Driver {
    let (zone, token_file) = ("example.org".into(), "/etc/stead/dns.token".into());
    Driver::Dns(Dns { service: service.into(), zone, ttl_s: 60, token_file, server: None })
}

fn change(world: &mut World, change: impl FnOnce(&mut Site)) {
    let mut state = world.state_at(world.log.len());
    change(&mut state.site);
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.run_ms(20_000);
}

fn config(world: &World) -> Config {
    world.state_at(world.log.len()).config
}

/// The world, the holder, and the other voter.
fn two() -> (World, NodeId, NodeId) {
    let (mut world, _) = settled(2);
    world.run_ms(10_000);
    assert!(config(&world).pair.is_some());
    change(&mut world, |site| {
        let spec = site.endpoints.get_mut(&www()).unwrap();
        (spec.host, spec.address, spec.driver) =
            (Some(HOST.into()), dns::placeholder_address(HOST), at("cloudflare"));
        site.charter.tiebreaker = Some(www());
    });
    assert!(config(&world).tiebreaker.is_some());
    let holder = world.holders()[0];
    (world, holder, NodeId(3 - holder.0))
}

fn serves_throughout(world: &mut World, holder: NodeId, ms: u64) {
    for passed in (0..ms).step_by(20) {
        world.run_ms(20);
        assert_eq!(world.holders(), [holder], "after {passed} ms: {:#?}", world.explain());
    }
}

#[test]
fn two_healthy_voters_neither_write_the_record_nor_need_it() {
    let (mut world, holder, other) = two();
    serves_throughout(&mut world, holder, 70_000);
    world.outside.without_dns = [holder, other].into();
    serves_throughout(&mut world, holder, 70_000);
    assert_eq!(world.outside.swaps, 0);
}

#[test]
fn the_other_voter_takes_over_and_keeps_the_site_when_the_holder_returns() {
    for has_rebooted in [false, true] {
        let (mut world, holder, other) = two();
        world.crash(holder);
        let (_, ms) = world.until_served(Some(holder), 7_000);
        assert!(ms > 5_000, "{ms} ms");
        serves_throughout(&mut world, other, 60_000);
        world.node(holder).records.take_if(|_| has_rebooted);
        world.boot(holder);
        serves_throughout(&mut world, other, 30_000);
        assert_eq!(world.outside.ballot, None, "both voters agree again");
        world.crash(other);
        world.until_served(Some(other), 7_000);
    }
}

#[test]
fn a_plan_from_before_a_takeover_does_not_bring_the_site_back() {
    let (mut world, holder, other) = two();
    let Plan { index: parent, seats, .. } = world.state_at(world.log.len()).plans[&www()].clone();
    world.crash(holder);
    world.until_served(Some(holder), 7_000);
    world.commit(&Command::Plan { endpoint: www(), parent, seats, ground: PlanReason::Refresh, unix_ms: 0 });
    world.boot(holder);
    serves_throughout(&mut world, other, 30_000);
    assert_eq!(
        world.state_at(world.log.len()).plans[&www()].seats[0].node,
        other,
        "the takeover is recorded"
    );
    world.order(Act::Move { endpoint: www(), to: holder });
    assert_eq!(world.until_served(Some(other), 1_000).0, holder);
}

#[test]
fn in_a_partition_the_holder_keeps_the_site_until_it_dies() {
    let (mut world, holder, other) = two();
    world.isolate(holder, true);
    world.run_ms(1_300);
    serves_throughout(&mut world, holder, 90_000);
    world.crash(holder);
    assert_eq!(world.until_served(Some(holder), 45_000).0, other);
}

#[test]
fn a_lone_holder_that_loses_the_dns_service_stops_before_the_other_one_starts() {
    let (mut world, holder, other) = two();
    world.isolate(holder, true);
    world.run_ms(10_000);
    world.outside.without_dns.insert(holder);
    serves_throughout(&mut world, holder, 24_000);
    assert_eq!(world.until_served(Some(holder), 21_000).0, other);
}

#[test]
fn a_ticket_that_a_crashed_agent_left_behind_is_removed() {
    let (mut world, holder, _) = two();
    world.outside.ballot = Some("stead vote node=1 agent=7 at=1".into());
    serves_throughout(&mut world, holder, 105_000);
    assert_eq!(world.outside.ballot, None);
}

#[test]
fn the_mode_follows_the_site() {
    let (mut world, holder, _) = two();
    let before = config(&world).tiebreaker;
    change(&mut world, |site| site.endpoints.get_mut(&www()).unwrap().driver = at("route53"));
    assert!(config(&world).tiebreaker.is_some_and(|record| Some(record) != before));
    change(&mut world, |site| site.charter.tiebreaker = None);
    assert_eq!((config(&world).tiebreaker, config(&world).pair), (None, Some(holder)));
}

#[test]
fn the_mode_ends_before_a_voter_leaves_and_begins_again_when_it_returns() {
    let (mut world, holder, other) = two();
    for (role, voters) in [(Role::Learner, 1), (Role::Voter, 2)] {
        world.order(Act::SetRole { node: other, role });
        serves_throughout(&mut world, holder, 30_000);
        assert_eq!((config(&world).voters.len(), config(&world).tiebreaker.is_some()), (voters, voters == 2));
    }
}

#[test]
fn a_voter_that_serves_alone_notifies_once_without_a_leader() {
    let (mut world, holder, _) = two();
    name_recipient(&mut world, "me");
    world.run_ms(1_000);
    world.outside.notices.clear();
    world.outside.notices_fail = true;
    world.crash(holder);
    world.run_ms(125_000);
    world.outside.notices_fail = false;
    world.run_ms(300_000);
    insta::assert_snapshot!(titles(&world).join("\n"));
}

#[test]
fn a_tiebreaker_that_would_not_be_safe_is_refused() {
    let (world, ..) = two();
    for (driver, cause) in
        [(at("hetzner"), "cannot refuse a late change"), (Driver::Vip, "no endpoint www with `dns`")]
    {
        let mut site = world.state_at(world.log.len()).site;
        site.endpoints.get_mut(&www()).unwrap().driver = driver;
        assert!(site.check().iter().any(|complaint| complaint.text.contains(cause)), "{cause}");
    }
}
