//! What a standby follows, and what it holds back.

use super::accounts::{Account, Accounts, Action, Edit, Loss, losses, surplus};
use super::outside::{Knock, Outside, Reply, Verdict};
use super::ports::{Admission, Author, Position, RateLimit, Scope, Service};
use super::sources::{Family, mentions};
use super::{Credential, Operator, Origin, Restrictions};
use crate::features::firewall::spec::{Firewall, FirewallRule};
use crate::id::{NodeId, PublicKey};
use crate::site::guard::Prefix;
use crate::site::{Driver, EndpointSpec, Ports, Site};
use alloc::{string::String, vec, vec::Vec};

const FIRST: PublicKey = PublicKey([1; 32]);
const STANDBY: PublicKey = PublicKey([2; 32]);
const SUCCESSOR: PublicKey = PublicKey([3; 32]);
const WEB: Service = Service::Tcp(80);
const EVERYBODY: &str = "0.0.0.0/0 ::/0";
const OFFICE: &str = "192.0.2.0/24";
const NOBODY: &str = "";

#[test]
fn a_port_that_the_operator_makes_private_is_private_on_the_standby() {
    assert_eq!(after_change(&site(), OFFICE, Author::Operator), admission(OFFICE));
}

#[test]
fn a_standby_stays_open_if_somebody_else_shuts_the_visitors_out() {
    assert_eq!(after_change(&site(), OFFICE, Author::Unknown), admission(EVERYBODY));
    assert_eq!(after_change(&with_named_sources(), OFFICE, Author::Unknown), admission(OFFICE));
}

#[test]
fn a_standby_stays_open_if_the_operator_closes_the_site_to_everybody() {
    assert_eq!(after_change(&site(), NOBODY, Author::Operator), admission(EVERYBODY));
}

#[test]
fn of_several_ports_a_store_may_be_closed_to_everybody_but_not_the_pages() {
    let mut site = site();
    site.endpoints.values_mut().for_each(|endpoint| endpoint.ports = vec![80, 443, 6_379]);
    let with = |sources: [&str; 3]| {
        let measurement =
            [80, 443, 6_379].map(Service::Tcp).into_iter().zip(sources.map(admission)).collect();
        let mut restrictions = Restrictions::default();
        restrictions.take_measurement(measurement, Origin::Server(FIRST), Author::Operator);
        restrictions
    };
    let held_back = with([EVERYBODY; 3]).follow(&with([EVERYBODY, NOBODY, NOBODY]), position(&site, STANDBY));
    assert_eq!(held_back, [Service::Tcp(443)].into());
}

#[test]
fn a_ban_follows_without_the_operator() {
    let all_but_one = "0.0.0.0-192.0.2.6 192.0.2.8-255.255.255.255 ::/0";
    assert_eq!(after_change(&site(), all_but_one, Author::Unknown), admission(all_but_one));
}

#[test]
fn a_limit_on_the_rate_is_enforced_and_inherited_like_any_restriction() {
    let rate_limit = Some(RateLimit { burst: 5, exempt: mentions(OFFICE).collect() });
    let limited = Admission { rate_limit, ..admission(EVERYBODY) };
    let mut first = Restrictions::default();
    first.take_measurement(vec![(Service::Ssh, limited.clone())], Origin::Server(FIRST), Author::Unknown);
    let enforced = first.enforced(&Outside::default(), position(&site(), STANDBY));
    assert_eq!(Vec::from_iter(enforced.iter().map(|rule| &rule.admission)), [&limited]);

    let mut successor = first.inherited();
    let fresh = vec![(Service::Ssh, admission(EVERYBODY))];
    successor.take_measurement(fresh, Origin::Server(SUCCESSOR), Author::Unknown);
    assert_eq!(successor.rule(Service::Ssh).unwrap().admission, limited);
}

#[test]
fn a_port_keeps_its_rule_while_its_container_is_stopped() {
    let mut first = measured(OFFICE);
    first.take_measurement(Vec::new(), Origin::Server(FIRST), Author::Unknown);
    assert_eq!(first.ports, measured(OFFICE).ports);
}

#[test]
fn the_first_server_restricts_only_what_its_forwarder_takes() {
    let site = site();
    let scopes = |own| {
        let enforced = measured(OFFICE).enforced(&Outside::default(), position(&site, own));
        Vec::from_iter(enforced.iter().map(|rule| rule.scope))
    };
    assert_eq!(scopes(FIRST), [Scope::Forwarded]);
    assert_eq!(scopes(STANDBY), [Scope::AllConnections]);
}

#[test]
fn a_fresh_successor_keeps_what_it_has_inherited_until_it_restricts_the_port_itself() {
    let mut successor = measured(OFFICE).inherited();
    for (own, kept) in [(EVERYBODY, OFFICE), ("198.51.100.1", "198.51.100.1"), (EVERYBODY, EVERYBODY)] {
        successor.take_measurement(vec![(WEB, admission(own))], Origin::Server(SUCCESSOR), Author::Unknown);
        assert_eq!(successor.rule(WEB).unwrap().admission, admission(kept));
    }
}

#[test]
fn the_site_file_replaces_only_a_rule_whose_server_is_gone() {
    let site = with_named_sources();
    let enforced = |restrictions: Restrictions| {
        restrictions.enforced(&Outside::default(), position(&site, STANDBY)).len()
    };
    assert_eq!([enforced(measured(OFFICE)), enforced(measured(OFFICE).inherited())], [1, 0]);
}

#[test]
fn a_restored_server_gets_the_sources_of_the_site_file() {
    let restored = measured(EVERYBODY).with_firewall_of(&with_named_sources());
    assert_eq!(restored.rule(WEB).unwrap().admission, admission("198.51.100.0/24"));
}

#[test]
fn a_port_that_only_the_standby_answers_is_closed_in_both_families() {
    let site = site();
    let outside = judged(&site, &[(Reply::Silent, Reply::Accepted)]);
    let enforced = measured(EVERYBODY).enforced(&outside, position(&site, STANDBY));
    assert!(enforced[0].admission.is_nobody() && enforced[0].is_in_doubt);
}

#[test]
fn the_same_firewall_at_the_provider_or_an_answer_opens_it_again() {
    for later in [(Reply::Silent, Reply::Silent), (Reply::Accepted, Reply::Accepted)] {
        let outside = judged(&site(), &[(Reply::Silent, Reply::Accepted), later]);
        assert_eq!(outside.verdict(WEB, Family::Ipv4), Some(Verdict::Alike));
    }
}

#[test]
fn a_first_server_that_stops_answering_does_not_close_the_standby() {
    let outside = judged(&site(), &[(Reply::Accepted, Reply::Accepted), (Reply::Silent, Reply::Accepted)]);
    assert_eq!(outside.verdict(WEB, Family::Ipv4), Some(Verdict::LeftOpen));
}

#[test]
fn whatever_is_taken_from_an_account_is_taken_from_its_copy() {
    type Change = fn(&mut Account);
    let changes: [(Change, Action); 7] = [
        (|ann| _ = ann.keys.remove("B"), Action::RemoveKey("B".into())),
        (|ann| ann.password = None, Action::RemovePassword),
        (|ann| ann.password = Some([9; 32]), Action::RemovePassword),
        (|ann| ann.expires = Some(0), Action::Expire(1)),
        (|ann| ann.shell = "/usr/bin/git-shell".into(), Action::SetShell("/usr/bin/git-shell".into())),
        (|ann| ann.groups.clear(), Action::LeaveGroup("sudo".into())),
        (
            |ann| _ = ann.keys.insert("B".into(), "no-pty".into()),
            Action::SetKeyOptions { key: "B".into(), options: "no-pty".into() },
        ),
    ];
    for (change, expected) in changes {
        assert_eq!(actions_after(change), [expected]);
    }
}

#[test]
fn nothing_that_a_peer_adds_or_could_run_arrives() {
    let more = |ann: &mut Account| {
        ann.keys.insert("C".into(), String::new());
        ann.groups.insert("docker".into());
        ann.shell = "/bin/zsh".into();
    };
    assert_eq!(actions_after(more), []);
    assert_eq!(
        actions_after(|ann| ann.shell = "/srv/uploads/x".into()),
        [Action::SetShell("/usr/sbin/nologin".into())]
    );
    assert_eq!(
        actions_after(|ann| _ = ann.keys.insert("B".into(), "command=\"x\"".into())),
        [Action::RemoveKey("B".into())]
    );
}

#[test]
fn no_revocation_takes_the_way_in_of_the_operator() {
    let edits = Loss::Account.actions(&ann()).into_iter().map(|action| Edit { user: "ann".into(), action });
    let made = Vec::from_iter(edits.filter(|edit| !edit.locks_out(&operator("ann"))).map(|edit| edit.action));
    assert_eq!(made, [Action::RemoveKey("B".into()), Action::RemovePassword]);
}

#[test]
fn the_first_comparison_spares_root_the_operator_and_accounts_of_the_standby_alone() {
    let own = Accounts::from(["root", "me", "bob", "debian"].map(|name| (name.into(), ann())));
    let first = Accounts::from(
        ["root", "me", "bob"].map(|name| (name.into(), Account { expires: Some(5), ..ann() })),
    );
    assert_eq!(surplus(&own, &first, &operator("me")), [("bob".into(), Loss::Expiry(5))]);
}

fn site() -> Site {
    let endpoint = EndpointSpec {
        address: [192, 0, 2, 80].into(),
        ports: vec![80],
        host: None,
        services: Default::default(),
        driver: Driver::Vip,
        lease_ms: 2_000,
        prefer: Vec::new(),
        holding: Default::default(),
        forward: None,
        aliases: Vec::new(),
        lease_mode: Default::default(),
    };
    Site { endpoints: [("www".parse().unwrap(), endpoint)].into(), ..Site::default() }
}

fn with_named_sources() -> Site {
    let rule =
        FirewallRule { ports: Ports::tcp(80), from: Some(Prefix::around([198, 51, 100, 0].into(), 24)) };
    Site { firewall: Some(Firewall { allow: vec![rule], ban: true }), ..site() }
}

fn position(site: &Site, own: PublicKey) -> Position<'_> {
    Position { site, own: Some(own), first: Some(FIRST), is_holder: own == FIRST }
}

fn admission(sources: &str) -> Admission {
    Admission { sources: mentions(sources).collect(), ..Admission::default() }
}

fn measured(sources: &str) -> Restrictions {
    let mut restrictions = Restrictions::default();
    restrictions.take_measurement(vec![(WEB, admission(sources))], Origin::Server(FIRST), Author::Unknown);
    restrictions
}

/// Whom the standby admits, after a public port of the first server has got these sources.
fn after_change(site: &Site, sources: &str, author: Author) -> Admission {
    let (mut first, mut standby) = (measured(EVERYBODY), measured(EVERYBODY));
    first.take_measurement(vec![(WEB, admission(sources))], Origin::Server(FIRST), author);
    // A later measurement, when he has logged out.
    first.take_measurement(vec![(WEB, admission(sources))], Origin::Server(FIRST), Author::Unknown);
    let held_back = standby.follow(&first, position(site, STANDBY));
    assert_eq!(held_back.is_empty(), standby.ports == first.ports);
    standby.rule(WEB).unwrap().admission.clone()
}

/// After these replies of the first server and of the standby.
fn judged(site: &Site, replies: &[(Reply, Reply)]) -> Outside {
    let mut outside = Outside::default();
    for (reply, own) in replies {
        let knock = Knock { node: NodeId(1), service: WEB, family: Family::Ipv4, reply: *reply };
        outside.judge(knock, Some(*own), position(site, STANDBY));
    }
    outside
}

fn ann() -> Account {
    Account {
        password: Some([1; 32]),
        expires: None,
        shell: "/bin/bash".into(),
        groups: ["sudo".into()].into(),
        keys: ["A", "B"].map(|key| (key.into(), String::new())).into(),
    }
}

fn operator(user: &str) -> Operator {
    Operator { user: user.into(), credential: Credential::Key("A".into()), addresses: Vec::new() }
}

fn actions_after(change: impl Fn(&mut Account)) -> Vec<Action> {
    let mut changed = ann();
    change(&mut changed);
    let lost = losses(&[("ann".into(), ann())].into(), &[("ann".into(), changed)].into());
    lost.iter().flat_map(|(_, loss)| loss.actions(&ann())).collect()
}
