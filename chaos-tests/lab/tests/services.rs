//! Each DNS service and provider with its own API, against a mock that enforces the API's specification.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "services/challenges.rs"]
mod challenges;
#[path = "services/fences.rs"]
mod fences;
#[path = "services/lexicon.rs"]
mod lexicon;
#[path = "services/machines.rs"]
mod machines;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::json;
use stead_lab::name_servers::{HOST, ZONE};
use stead_lab::providers::{
    Cloudflare, DigitalOcean, Ec2, Fault, Fleet, Hetzner, Numbered, Ovh, Provider, ProviderApi, READER,
    Robot, Route53, Scaleway, TOKEN, Vultr,
};
use stead_node::dns::{Failure, Service, open, swap};
use stead_node::floating::{Provider as Floating, REGIONS, survey};
use stead_proto::dns::{Dns, MARK_LABEL, Records, Step, Writer};
use stead_proto::floating_ip::FloatingIp;
use stead_proto::id::{ClusterId, Name};
use stead_proto::lease::tiebreaker::{BALLOT_PREFIX, Swap, Swapped};
use stead_proto::plan::Epoch;
use stead_proto::time::{Instant, Span};
use tempfile::TempDir;

fn address(last: u8) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, last).into()
}

/// The records that a holder at `address(last)` writes after it has read `found`.
fn wanted(rank: u32, last: u8, found: &Records) -> Records {
    let addresses = BTreeSet::from([address(last), format!("2001:db8::{last}").parse().unwrap()]);
    let mut writer = Writer::new(ClusterId([7; 32]), Epoch { plan: 41, rank }, addresses, 60);
    match writer.next(found, Span::ZERO, &(1..4).map(address).collect()) {
        Step::Write(next) => next,
        other @ (Step::Rest | Step::Stop(_)) => panic!("{other:?} for {found:?}"),
    }
}

/// The DNS settings for a mock, with a file that contains `token`.
fn access<C: ProviderApi>(service: &str, provider: &Provider<C>, token: &str) -> (Dns, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("token");
    let text = match service {
        "aws" | "route53" => format!("{token}:secret\n"),
        "ovh" => format!("application_key=a\napplication_secret=b\nconsumer_key={token}\n"),
        _ => format!("{token}\n"),
    };
    fs::write(&path, text).unwrap();
    let dns = Dns {
        service: service.into(),
        zone: ZONE.into(),
        ttl_s: 60,
        token_file: path.display().to_string(),
        server: Some(provider.url()),
    };
    (dns, directory)
}

/// Moves the name from .1 to .2 and checks the records. The mock must already have an A record.
fn follows<C: ProviderApi>(name: &str, provider: &Provider<C>) -> Box<dyn Service> {
    let (dns, _directory) = access(name, provider, TOKEN);
    let mut service = open(&dns, HOST).unwrap();
    let found = service.read().unwrap();
    assert_eq!(found, Records { addresses: [address(1)].into(), ttl_s: 300, ..Records::default() });
    let first = wanted(0, 1, &found);
    service.replace(&found, &first).unwrap();
    assert_eq!(service.read().unwrap(), first);
    let next = wanted(1, 2, &first);
    service.replace(&first, &next).unwrap();
    assert_eq!(service.read().unwrap(), next);
    service
}

/// Checks the errors for invalid tokens and unusable responses.
fn reports_errors<C: ProviderApi>(name: &str, provider: &Provider<C>) {
    let (dns, _directory) = access(name, provider, "s3cret-and-old");
    let refused = open(&dns, HOST).unwrap().read().unwrap_err();
    let Failure::Refused(why) = &refused else { panic!("{refused:?}") };
    assert!(why.contains(&dns.token_file) && !why.contains("s3cret"), "{why}");
    let (dns, _directory) = access(name, provider, READER);
    let mut service = open(&dns, HOST).unwrap();
    let before = service.read().unwrap();
    let refused = service.may_change().unwrap_err();
    assert!(
        matches!(&refused, Failure::Refused(why) if why.contains("may only read")),
        "{name}: {refused:?}"
    );
    let (dns, _directory) = access(name, provider, TOKEN);
    let mut service = open(&dns, HOST).unwrap();
    assert_eq!((service.may_change(), service.read()), (Ok(()), Ok(before)), "{name}");
    let other = Dns { zone: "example.com".into(), ..dns.clone() };
    let refused = open(&other, "www.example.com").unwrap().read().unwrap_err();
    assert!(matches!(&refused, Failure::Refused(why) if why.contains("example.com")), "{refused:?}");
    let mut service = open(&dns, HOST).unwrap();
    service.read().unwrap();
    let page = "<html><body>Please log in to the hotel's network</body></html>".to_owned();
    let busy =
        [(429, String::new()), (503, String::new()), (200, page.clone()), (502, page), (423, "{}".into())];
    for (status, text) in busy {
        provider.fail([Fault::Says(status, text.clone())]);
        let failed = service.read().unwrap_err();
        assert!(matches!(failed, Failure::Transient(_)), "{status} {text}: {failed:?}");
    }
    provider.fail([Fault::Dropped]);
    assert!(matches!(service.read(), Err(Failure::Transient(_))));
}

/// Of two voters that saw an empty record one gets the vote, and the other records stay as they are.
fn breaks_ties<C: ProviderApi>(name: &str, provider: &Provider<C>) {
    let (dns, _directory) = access(name, provider, TOKEN);
    let ticket = |node: u8| Some(format!("{BALLOT_PREFIX}node={node} at=1"));
    let ask = |expected, next| swap(&dns, HOST, &Swap { sent: Instant::ZERO, expected, next });
    let mut late = open(&dns, HOST).unwrap();
    let before = late.read().unwrap();
    assert_eq!(ask(None, ticket(1)), Ok(Swapped::Done));
    assert_eq!(late.replace(&before, &before.with_ballot(ticket(2))), Err(Failure::Changed));
    assert_eq!(ask(None, ticket(2)), Ok(Swapped::Found(ticket(1))));
    assert_eq!(ask(ticket(1), None), Ok(Swapped::Done));
    assert_eq!(late.read(), Ok(before));
}

#[test]
fn cloudflare_follows_and_refuses_a_late_writer() {
    let provider = Provider::start(Cloudflare::default()).unwrap();
    provider.with(|zone| zone.add("A", HOST, "192.0.2.1", 300));
    let mut late = follows("cloudflare", &provider);
    let found = late.read().unwrap();
    let (dns, _directory) = access("cloudflare", &provider, TOKEN);
    let mut new = open(&dns, HOST).unwrap();
    new.read().unwrap();
    new.replace(&found, &wanted(3, 3, &found)).unwrap();
    assert_eq!(late.replace(&found, &wanted(2, 1, &found)), Err(Failure::Changed));
    assert_eq!(provider.with(|zone| zone.at("A", HOST)), ["192.0.2.3"]);
    assert_eq!(provider.with(|zone| zone.at("TXT", &format!("{MARK_LABEL}.{HOST}")).len()), 1);
    // The response is lost, but the change is applied, and the next read shows it.
    let (found, next) = (new.read().unwrap(), wanted(4, 2, &new.read().unwrap()));
    provider.fail([Fault::Lost]);
    assert!(matches!(new.replace(&found, &next), Err(Failure::Transient(_))));
    assert_eq!(new.read().unwrap(), next);
    breaks_ties("cloudflare", &provider);
    reports_errors("cloudflare", &provider);
    assert_eq!(provider.violations(), Vec::<String>::new());
}

#[test]
fn hetzner_gets_the_time_that_its_actions_take_and_no_needless_one() {
    let provider = Provider::start(Hetzner::default()).unwrap();
    provider.with(|project| project.put("A", "www", &["192.0.2.1"], Some(300)));
    let mut service = follows("hetzner", &provider);
    let found = service.read().unwrap();
    let (mut next, _earlier) = (wanted(2, 3, &found), provider.calls());
    next.addresses.clone_from(&found.addresses);
    provider.with(|project| project.slowness = 13);
    assert_eq!(service.replace(&found, &next), Ok(()));
    let calls = provider.calls();
    assert!(calls.iter().all(|call| !call.path.contains("/A/")), "{calls:?}");
}

#[test]
fn hetzner_follows_and_an_action_counts_once_it_has_ended() {
    let provider = Provider::start(Hetzner::default()).unwrap();
    provider.with(|project| project.put("A", "www", &["192.0.2.1"], Some(300)));
    provider.with(|project| project.slowness = 1);
    let mut service = follows("hetzner", &provider);
    provider.with(|project| (project.slowness, project.fails) = (0, true));
    let found = service.read().unwrap();
    let failed = service.replace(&found, &wanted(2, 3, &found)).unwrap_err();
    assert!(matches!(&failed, Failure::Transient(why) if why.contains("Action failed")), "{failed:?}");
    assert_eq!(provider.with(|project| project.at("A", "www")), ["192.0.2.2"], "accepted is not done");
    reports_errors("hetzner", &provider);
    assert_eq!(provider.violations(), Vec::<String>::new());
}

#[test]
fn route53_follows_and_refuses_a_late_writer() {
    let provider = Provider::start(Route53::default()).unwrap();
    provider.with(|zone| zone.put("A", HOST, 300, "192.0.2.1"));
    provider.with(|zone| zone.put("A", "zzz.example.org", 300, "192.0.2.9"));
    let mut late = follows("route53", &provider);
    let found = late.read().unwrap();
    let (dns, _directory) = access("route53", &provider, TOKEN);
    let mut new = open(&dns, HOST).unwrap();
    new.read().unwrap();
    new.replace(&found, &wanted(3, 3, &found)).unwrap();
    assert_eq!(late.replace(&found, &wanted(2, 1, &found)), Err(Failure::Changed));
    assert!(provider.with(|zone| zone.has("A", HOST, "192.0.2.3")));
    breaks_ties("route53", &provider);
    reports_errors("route53", &provider);
    assert_eq!(provider.violations(), Vec::<String>::new());
}

/// For a service that changes one record per call: the writer that first deletes the ownership record may
/// change the rest.
fn follows_one_by_one<C: ProviderApi>(name: &str, provider: &Provider<C>, zone: fn(&mut C) -> &mut Numbered) {
    provider.with(|company| {
        let zone = zone(company);
        zone.add("NS", "@", "ns1.example.net", 1_800);
        zone.add("A", "www", "192.0.2.1", 300);
        zone.add("A", "mail", "192.0.2.77", 300);
        zone.add("TXT", "www", "v=spf1 -all", 300);
    });
    let mut late = follows(name, provider);
    let found = late.read().unwrap();
    let (dns, _directory) = access(name, provider, TOKEN);
    let mut new = open(&dns, HOST).unwrap();
    new.read().unwrap();
    new.replace(&found, &wanted(3, 3, &found)).unwrap();
    assert_eq!(late.replace(&found, &wanted(2, 1, &found)), Err(Failure::Changed), "{name}");
    let at = |kind: &str, name: &str| provider.with(|company| zone(company).at(kind, name));
    assert_eq!(at("A", "www"), ["192.0.2.3"], "{name}");
    assert_eq!(at("TXT", &format!("{MARK_LABEL}.www")).len(), 1, "{name}");
    assert_eq!((at("A", "mail"), at("TXT", "www").len()), (vec!["192.0.2.77".into()], 1), "{name}");
    // Whichever response is lost, the next attempt completes the change.
    for calls in 0..4 {
        let found = new.read().unwrap();
        let next = wanted(5 + calls, if found.addresses.contains(&address(1)) { 2 } else { 1 }, &found);
        provider.fail((0..calls).map(|_| Fault::Passes).chain([Fault::Lost]));
        assert!(matches!(new.replace(&found, &next), Err(Failure::Transient(_))), "{name}, call {calls}");
        let found = new.read().unwrap();
        if found != next {
            new.replace(&found, &next).unwrap();
        }
        assert_eq!(new.read().unwrap(), next, "{name}, call {calls}");
    }
    reports_errors(name, provider);
    assert_eq!(provider.violations(), Vec::<String>::new());
}

#[test]
fn digitalocean_follows_and_refuses_a_late_writer() {
    let provider = Provider::start(DigitalOcean::default()).unwrap();
    follows_one_by_one("digitalocean", &provider, |team| &mut team.zone);
}

#[test]
fn vultr_follows_and_refuses_a_late_writer() {
    let provider = Provider::start(Vultr::default()).unwrap();
    follows_one_by_one("vultr", &provider, |account| &mut account.zone);
}

const FLOATING: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 10));

/// The floating IP at a mock, for the server at `address(last)`.
fn floating<C: ProviderApi>(
    service: &str,
    provider: &Provider<C>,
    last: u8,
) -> Result<Box<dyn Floating>, Failure> {
    open_floating(service, provider, TOKEN, last)
}

fn region(service: &str) -> Option<String> {
    REGIONS.iter().find(|(provider, _)| *provider == service).map(|(_, region)| (*region).into())
}

fn fleet() -> Fleet {
    Fleet { servers: vec![address(1), address(2)], floating: FLOATING.to_string(), ..Fleet::default() }
}

/// The right to move the address is checked without moving it.
fn checks_rights<C: ProviderApi>(service: &str, provider: &Provider<C>) {
    let refused = open_floating(service, provider, READER, 2).unwrap().may_route().unwrap_err();
    assert!(refused.to_string().contains("may only read"), "{refused}");
    let mut second = floating(service, provider, 2).unwrap();
    assert_eq!((second.may_route(), second.is_routed_here()), (Ok(()), Ok(false)));
    assert_eq!(provider.violations(), Vec::<String>::new());
}

fn open_floating<C: ProviderApi>(
    service: &str,
    provider: &Provider<C>,
    token: &str,
    last: u8,
) -> Result<Box<dyn Floating>, Failure> {
    let (dns, _directory) = access(service, provider, token);
    let Dns { service, token_file, server, .. } = dns;
    stead_node::floating::open(
        &FloatingIp { region: region(&service), service, token_file, server, dns: None },
        FLOATING,
        &[address(last)].into(),
    )
}

/// Moves the address from .1 to .2, then checks the error cases. `calls_before` API calls precede the one
/// that moves it.
fn moves_address<C: ProviderApi>(
    service: &str,
    provider: &Provider<C>,
    calls_before: usize,
    routed_to: impl Fn(&mut C) -> Option<IpAddr>,
) {
    let [mut first, mut second] = [1, 2].map(|last| floating(service, provider, last).unwrap());
    assert_eq!(first.is_routed_here(), Ok(false), "{service}: it is unassigned");
    first.route_here().unwrap();
    assert_eq!((first.is_routed_here(), second.is_routed_here()), (Ok(true), Ok(false)), "{service}");
    second.route_here().unwrap();
    assert_eq!((first.is_routed_here(), second.is_routed_here()), (Ok(false), Ok(true)), "{service}");
    assert_eq!(provider.with(&routed_to), Some(address(2)), "{service}");
    let stranger = floating(service, provider, 9).unwrap_err();
    assert!(
        stranger.to_string().contains("192.0.2.9") && stranger.to_string().contains("agent.toml"),
        "{stranger}"
    );
    // Temporary errors are retried.
    for (status, text) in [(423, "locked"), (429, "rate_limit_exceeded"), (503, "unavailable")] {
        provider.fail([Fault::Says(status, C::error(status, "1", text).text())]);
        let failed = second.route_here().unwrap_err();
        assert!(matches!(&failed, Failure::Transient(why) if why.contains(text)), "{service}: {failed:?}");
    }
    let page = "<html><body>Please log in to the hotel's network</body></html>".to_owned();
    provider.fail([
        Fault::Says(200, page),
        Fault::Says(402, C::error(402, "1", "your card was declined").text()),
    ]);
    assert!(matches!(second.is_routed_here(), Err(Failure::Transient(_))), "{service}");
    let unpaid = second.is_routed_here().unwrap_err();
    assert!(
        matches!(&unpaid, Failure::Refused(why) if why.contains("declined") && why.contains("account")),
        "{unpaid:?}"
    );
    let unknown = open_floating(service, provider, "s3cret-and-old", 1).unwrap_err();
    assert!(
        matches!(&unknown, Failure::Refused(why) if why.contains("token") && !why.contains("s3cret")),
        "{unknown:?}"
    );
    provider.fail(std::iter::repeat_n(Fault::Passes, calls_before).chain([Fault::Lost]));
    assert!(matches!(first.route_here(), Err(Failure::Transient(_))), "{service}");
    assert_eq!(first.is_routed_here(), Ok(true), "{service}: the answer was lost, and it was done");
    assert_eq!(provider.violations(), Vec::<String>::new());
}

#[test]
fn a_floating_ip_of_hetzner_moves_between_servers() {
    let provider = Provider::start(Hetzner::default()).unwrap();
    provider.with(|project| {
        (1..=2).for_each(|last| project.add_server(address(last)));
        project.add_floating_ip(FLOATING);
        project.slowness = 1;
    });
    moves_address("hetzner", &provider, 0, |project| project.routed_to(FLOATING));
    provider.with(|project| (project.slowness, project.fails) = (0, true));
    let failed = floating("hetzner", &provider, 2).unwrap().route_here().unwrap_err();
    assert!(matches!(&failed, Failure::Transient(why) if why.contains("Action failed")), "{failed:?}");
    assert_eq!(
        provider.with(|project| project.routed_to(FLOATING)),
        Some(address(1)),
        "accepted is not done"
    );
}

#[test]
fn a_check_names_the_servers_that_a_floating_ip_cannot_reach() {
    let provider = Provider::start(Hetzner::default()).unwrap();
    provider.with(|project| {
        project.add_server(address(1));
        project.add_floating_ip(FLOATING);
    });
    let (dns, _directory) = access("hetzner", &provider, TOKEN);
    let Dns { service, token_file, server, .. } = dns.clone();
    let floating = FloatingIp { service, token_file, server, dns: None, region: None };
    let servers = ["web1", "web2"].into_iter().zip(1..);
    let servers: BTreeMap<Name, BTreeSet<IpAddr>> =
        servers.map(|(name, last)| (name.parse().unwrap(), [address(last)].into())).collect();
    let told = survey(&floating, FLOATING, &servers);
    assert!(
        matches!(told.as_slice(), [one] if one.starts_with("web2: ") && one.contains("192.0.2.2")),
        "{told:?}"
    );
    let told = survey(&floating, address(9), &servers);
    assert!(matches!(told.as_slice(), [one] if one.contains("no floating IP 192.0.2.9")), "{told:?}");
    let beside = FloatingIp { dns: Some(dns), ..floating.clone() };
    assert_eq!(survey(&beside, FLOATING, &servers), Vec::<String>::new(), "web2 is found by its name");
    fs::write(&floating.token_file, READER).unwrap();
    let told = survey(&floating, FLOATING, &servers);
    assert!(told.iter().any(|one| one.starts_with("web1: ") && one.contains("may only read")), "{told:?}");
    fs::write(&floating.token_file, "s3cret-and-old\n").unwrap();
    let told = survey(&floating, FLOATING, &servers);
    assert!(
        matches!(told.as_slice(), [one] if one.starts_with("web1, web2: ") && one.contains("token")),
        "{told:?}"
    );
    fs::remove_file(&floating.token_file).unwrap();
    assert_eq!(
        survey(&floating, FLOATING, &servers),
        Vec::<String>::new(),
        "the token is on the servers alone"
    );
}

#[test]
fn a_reserved_ip_of_digitalocean_moves_between_droplets() {
    for hides_actions in [false, true] {
        let provider = Provider::start(DigitalOcean::default()).unwrap();
        provider.with(|team| {
            (1..=2).for_each(|last| team.add_droplet(address(last)));
            team.add_reserved_ip(FLOATING);
            team.hides_actions = hides_actions;
        });
        moves_address("digitalocean", &provider, 0, |team| team.routed_to(FLOATING));
        let mut second = floating("digitalocean", &provider, 2).unwrap();
        let pending = r#"{"id": "unprocessable_entity", "message": "Droplet already has a pending event."}"#;
        provider.fail([Fault::Says(422, pending.into())]);
        assert!(matches!(second.route_here(), Err(Failure::Transient(why)) if why.contains("pending event")));
        provider.with(|team| team.fails = true);
        assert!(matches!(second.route_here(), Err(Failure::Transient(_))), "accepted is not done");
    }
}

#[test]
fn a_reserved_ip_of_vultr_moves_between_servers() {
    let provider = Provider::start(Vultr::default()).unwrap();
    provider.with(|account| {
        (1..=2).for_each(|last| account.add_instance(address(last)));
        account.add_reserved_ip(FLOATING);
    });
    moves_address("vultr", &provider, 3, |account| account.routed_to(FLOATING));
    // The address leaves its former server a while after the answer.
    provider.with(|account| account.slowness = 1);
    let mut second = floating("vultr", &provider, 2).unwrap();
    let failed = second.route_here().unwrap_err();
    assert!(matches!(&failed, Failure::Transient(why) if why.contains("already attached")), "{failed:?}");
    assert_eq!((second.route_here(), second.is_routed_here()), (Ok(()), Ok(true)));
}

#[test]
fn an_elastic_ip_moves_between_secondary_addresses() {
    let provider = Provider::start(Ec2 { fleet: fleet(), lacks_secondary: false }).unwrap();
    moves_address("aws", &provider, 0, |account| account.fleet.routed_to());
    checks_rights("aws", &provider);
    assert_eq!(floating("aws", &provider, 1).unwrap().arrives_at(), "10.0.1.0".parse().ok());
    provider.fail([Fault::Says(400, Ec2::error(400, "RequestExpired", "Request has expired.").text())]);
    assert!(floating("aws", &provider, 1).unwrap_err().to_string().contains("clock"));
    provider.with(|account| account.lacks_secondary = true);
    assert!(
        floating("aws", &provider, 2).unwrap_err().to_string().contains("no free secondary private address")
    );
}

#[test]
fn a_flexible_ip_of_scaleway_moves_between_instances() {
    let provider = Provider::start(Scaleway(fleet())).unwrap();
    moves_address("scaleway", &provider, 0, |project| project.0.routed_to());
    checks_rights("scaleway", &provider);
}

#[test]
fn an_additional_ip_of_ovh_moves_by_one_task_at_a_time() {
    let provider = Provider::start(Ovh { fleet: fleet(), ..Ovh::default() }).unwrap();
    moves_address("ovh", &provider, 2, |account| account.fleet.routed_to());
    let mut second = floating("ovh", &provider, 2).unwrap();
    for (is_busy, cause) in [(true, "another move"), (false, "ovhError")] {
        provider.with(|account| (account.is_busy, account.fails) = (is_busy, !is_busy));
        assert!(
            matches!(second.route_here(), Err(Failure::Transient(why)) if why.contains(cause)),
            "{cause}"
        );
        assert_eq!(second.is_routed_here(), Ok(false));
    }
}

#[test]
fn a_failover_ip_of_hetzner_robot_moves_between_servers() {
    let provider = Provider::start(Robot::default()).unwrap();
    provider.with(|account| {
        (1..=2).for_each(|last| account.add_server(address(last)));
        account.add_failover_ip(FLOATING);
    });
    let [mut first, mut second] = [1, 2].map(|last| floating("hetzner-robot", &provider, last).unwrap());
    assert_eq!(first.is_routed_here(), Ok(false));
    first.route_here().unwrap();
    let asked = provider.calls().len();
    assert!(asked > 0);
    assert_eq!((first.is_routed_here(), provider.calls().len()), (Ok(true), 0), "it was confirmed just now");
    second.route_here().unwrap();
    assert_eq!(provider.with(|account| account.routed_to(FLOATING)), Some(address(2)));
    assert_eq!(second.route_here(), Ok(()), "it is there already");
    let says = |status, code: &str| {
        provider
            .fail([Fault::Says(status, json!({ "error": { "code": code, "message": code } }).to_string())]);
    };
    for (status, code) in [(409, "FAILOVER_LOCKED"), (403, "RATE_LIMIT_EXCEEDED"), (500, "FAILOVER_FAILED")] {
        says(status, code);
        assert!(matches!(first.route_here(), Err(Failure::Transient(why)) if why.contains(code)), "{code}");
    }
    let stranger = floating("hetzner-robot", &provider, 9).unwrap_err().to_string();
    assert!(stranger.contains("192.0.2.9") && stranger.contains("agent.toml"), "{stranger}");
    let refused = open_floating("hetzner-robot", &provider, "user:s3cret", 1).unwrap_err();
    assert!(matches!(&refused, Failure::Refused(why) if !why.contains("s3cret")), "{refused:?}");
}

#[test]
fn behind_the_proxy_of_cloudflare_the_time_to_live_is_not_ours_to_set() {
    let provider = Provider::start(Cloudflare::default()).unwrap();
    provider.with(|zone| zone.add_proxied("A", HOST, "192.0.2.1"));
    let (dns, _directory) = access("cloudflare", &provider, TOKEN);
    let mut service = open(&dns, HOST).unwrap();
    let found = service.read().unwrap();
    assert!(service.is_proxied() && found.ttl_s == dns.ttl_s, "{found:?}");
    let next = wanted(0, 2, &found);
    service.replace(&found, &next).unwrap();
    assert_eq!((service.read().unwrap(), service.is_proxied()), (next, true), "it stays behind the proxy");
    assert!(provider.with(|zone| zone.is_proxied("AAAA", HOST)), "and so does its new IPv6 address");
    assert_eq!(provider.violations(), Vec::<String>::new());
}
