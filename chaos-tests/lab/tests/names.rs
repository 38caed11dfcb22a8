//! DNS failover against real name servers.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use stead_deploy::lab::namespace::Namespace;
use stead_lab::name_servers::{HOST, Kind, NameServer, SECRET, access};
use stead_node::dns::{Challenge, Failure, NameServers, TextChange, inspect, open, survey};
use stead_proto::dns::{Dns, Records, Step, Writer};
use stead_proto::id::ClusterId;
use stead_proto::plan::Epoch;
use stead_proto::time::Span;
use stead_test_attribute::needs;

const PRIMARY: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 53, 0, 1));
const SECONDARY: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 53, 0, 2));

/// A network namespace in which both addresses are local.
fn namespace() -> Namespace {
    let namespace = Namespace::create().unwrap();
    for command in [
        "link set lo up".into(),
        format!("addr add {PRIMARY} dev lo"),
        format!("addr add {SECONDARY} dev lo"),
    ] {
        let done = namespace.run(|| Command::new("ip").args(command.split(' ')).status()).unwrap();
        assert!(done.unwrap().success(), "{command}");
    }
    namespace
}

/// Runs `test` against each kind of primary, on a thread in its namespace.
fn with_each_primary(records: &str, test: impl Fn(Kind, &Dns, &Path) + Sync) {
    for kind in Kind::ALL {
        let (namespace, directory) = (namespace(), tempfile::tempdir().unwrap());
        let _server = NameServer::primary(kind, &namespace, directory.path(), &[PRIMARY], records).unwrap();
        let dns = access(PRIMARY, directory.path()).unwrap();
        namespace.run(|| test(kind, &dns, directory.path())).unwrap();
    }
}

fn address(last: u8) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, last).into()
}

/// A holder at this address, and at an IPv6 address like it.
fn holder(rank: u32, last: u8) -> Writer {
    let v6: IpAddr = format!("2001:db8::{last}").parse().unwrap();
    Writer::new(ClusterId([7; 32]), Epoch { plan: 41, rank }, [address(last), v6].into(), 60)
}

fn wanted(writer: &mut Writer, found: &Records) -> Records {
    let servers: BTreeSet<IpAddr> = (1..=3).map(address).collect();
    match writer.next(found, Span::ZERO, &servers) {
        Step::Write(next) => next,
        other @ (Step::Rest | Step::Stop(_)) => panic!("{other:?} for {found:?}"),
    }
}

#[needs(root, "ip", "named", "knotd", "pdns_server", "sqlite3")]
#[test]
fn a_name_follows_its_holder_and_a_late_writer_changes_nothing() {
    with_each_primary(&format!("{HOST}. 300 IN A 192.0.2.1\n"), |kind, dns, _| {
        let (mut old, mut new) = (open(dns, HOST).unwrap(), open(dns, HOST).unwrap());
        let found = old.read().unwrap();
        assert_eq!(
            found,
            Records { addresses: [address(1)].into(), ttl_s: 300, ..Records::default() },
            "{kind:?}"
        );
        let (late, next) = (wanted(&mut holder(0, 1), &found), wanted(&mut holder(1, 2), &found));
        new.replace(&found, &next).unwrap();
        assert_eq!(old.replace(&found, &late), Err(Failure::Changed), "{kind:?}");
        assert_eq!(old.read().unwrap(), next, "{kind:?}: addresses of both families, and the mark");
        assert_eq!(holder(1, 2).next(&next, Span::ZERO, &BTreeSet::new()), Step::Rest);
        // Two writers that have read the same records write concurrently.
        for round in 0..100 {
            let found = new.read().unwrap();
            let write = |service: &mut Box<dyn stead_node::dns::Service>, rank, last| {
                let next = wanted(&mut holder(rank, last), &found);
                service.replace(&found, &next)
            };
            let rank = 2 + 2 * round;
            let done = std::thread::scope(|scope| {
                let other = scope.spawn(|| write(&mut old, rank, 1));
                [write(&mut new, rank + 1, 2), other.join().unwrap()]
            });
            let refused = done.iter().filter(|done| **done == Err(Failure::Changed)).count();
            assert!(refused == 1 && done.contains(&Ok(())), "{kind:?}: {done:?}");
        }
    });
}

#[needs(root, "ip", "named", "knotd", "pdns_server", "sqlite3")]
#[test]
fn deleting_a_challenge_keeps_that_of_another_server() {
    with_each_primary("", |kind, dns, _| {
        let (servers, both) = (
            NameServers::find(dns).unwrap(),
            ["a", "b"].map(|value| Challenge::new(&dns.zone, value.into())),
        );
        let visible = || both.each_ref().map(|one| one.visibility(&servers).unwrap().pop().unwrap().1);
        both.iter().for_each(|one| one.change(dns, TextChange::Add).unwrap());
        assert_eq!(visible(), [Some(true); 2], "{kind:?}");
        both[0].change(dns, TextChange::Delete).unwrap();
        assert_eq!(visible(), [Some(false), Some(true)], "{kind:?}");
    });
}

#[needs(root, "ip", "named", "knotd", "pdns_server", "sqlite3")]
#[test]
fn a_wildcard_alias_is_not_taken_for_one_of_the_challenge_or_the_mark() {
    with_each_primary(
        "* IN CNAME target\ntarget IN TXT other\n_acme-challenge.target IN CNAME elsewhere\n",
        |kind, dns, _| {
            let (servers, challenge) =
                (NameServers::find(dns).unwrap(), Challenge::new(&dns.zone, "a".into()));
            let visible = || challenge.visibility(&servers).unwrap().pop().unwrap().1;
            assert_eq!(visible(), Some(false), "{kind:?}");
            challenge.change(dns, TextChange::Add).unwrap();
            assert_eq!(visible(), Some(true), "{kind:?}");
            assert!(open(dns, &dns.zone).unwrap().read().unwrap().marks.is_empty(), "{kind:?}");
            let delegated = Challenge::new(&format!("target.{}", dns.zone), "a".into()).visibility(&servers);
            assert!(delegated.unwrap_err().to_string().contains("delete that CNAME"), "{kind:?}");
        },
    );
}

#[needs(root, "ip", "named", "knotd", "pdns_server", "sqlite3")]
#[test]
fn a_failed_update_is_reported_with_its_cause() {
    with_each_primary("alias IN CNAME www\n", |kind, dns, directory| {
        let tried = |dns: &Dns, host: &str| {
            let mut service = open(dns, host)?;
            let found = service.read()?;
            let next = wanted(&mut holder(0, 1), &found);
            service.replace(&found, &next)
        };
        let may_change = |dns: &Dns, host: &str| {
            let mut service = open(dns, host)?;
            service.read()?;
            service.may_change()
        };
        let with_key = |name: &str, text: &str| {
            let path = directory.join(name);
            fs::write(&path, text).unwrap();
            Dns { token_file: path.display().to_string(), ..dns.clone() }
        };
        let says = |dns: &Dns, host: &str, wanted: &str| {
            for told in [may_change(dns, host).unwrap_err(), tried(dns, host).unwrap_err()] {
                assert!(matches!(told, Failure::Refused(_)), "{kind:?}: {told:?}");
                assert!(told.to_string().contains(wanted), "{kind:?}: {told}");
                assert!(!told.to_string().contains(SECRET), "{kind:?}: {told}");
            }
        };
        let other_secret = with_key("other", &format!("stead:{}", SECRET.replace('m', "n")));
        let told = if kind == Kind::PowerDns {
            "check that its secret matches"
        } else {
            "a different secret for the key stead"
        };
        says(&other_secret, HOST, told);
        says(&with_key("unknown", &format!("nobody:{SECRET}")), HOST, "the key nobody");
        says(dns, "alias.example.org", "CNAME");
        if kind != Kind::PowerDns {
            says(dns, "mail.example.org", "change");
        }
        says(
            &Dns { zone: "example.com".into(), ..dns.clone() },
            "www.example.com",
            "does not serve the zone example.com",
        );
        let nobody = Dns { server: Some("127.0.0.9".into()), ..dns.clone() };
        let told = tried(&nobody, HOST).unwrap_err();
        assert!(
            matches!(&told, Failure::Transient(why) if why.contains("127.0.0.9 does not answer")),
            "{told:?}"
        );
        let asked = || {
            let before = open(dns, HOST).unwrap().read().unwrap();
            assert_eq!(may_change(dns, HOST), Ok(()), "{kind:?}");
            assert_eq!(open(dns, HOST).unwrap().read().unwrap(), before, "{kind:?}: it was only asked");
        };
        asked();
        assert_eq!(tried(dns, HOST), Ok(()), "{kind:?}");
        asked();
    });
}

#[needs(root, "ip", "named", "knotd", "pdns_server", "sqlite3")]
#[test]
fn it_is_seen_when_every_name_server_returns_the_new_address() {
    for kind in Kind::ALL {
        let (namespace, [first, second]) = (namespace(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
        let servers = [PRIMARY, SECONDARY];
        let _primary = NameServer::primary(kind, &namespace, first.path(), &servers, "").unwrap();
        let secondary = NameServer::secondary(&namespace, second.path(), SECONDARY, PRIMARY).unwrap();
        let dns = access(PRIMARY, first.path()).unwrap();
        namespace
            .run(|| {
                let authorities = NameServers::find(&dns).unwrap();
                let behind = |wanted: &BTreeSet<IpAddr>| authorities.behind(HOST, wanted).unwrap();
                assert_eq!(behind(&BTreeSet::new()), [], "{kind:?}: neither has an address");
                let mut service = open(&dns, HOST).unwrap();
                let found = service.read().unwrap();
                let next = wanted(&mut holder(0, 1), &found);
                assert_eq!(behind(&next.addresses).len(), 2, "{kind:?}");
                let end = Instant::now() + Duration::from_secs(10);
                // On a busy machine, a name server that has just started may answer SERVFAIL.
                while let Err(error) = service.replace(&found, &next) {
                    assert!(Instant::now() < end, "{kind:?}: {error:?}");
                }
                while let [behind, ..] = behind(&next.addresses).as_slice() {
                    assert!(
                        behind.server.starts_with("ns2"),
                        "{kind:?}: the primary has them at once: {behind}"
                    );
                    assert!(Instant::now() < end, "{kind:?}: {behind}\n{}", secondary.log());
                }
            })
            .unwrap();
        drop(secondary);
        let behind =
            namespace.run(|| NameServers::find(&dns).unwrap().behind(HOST, &BTreeSet::new()).unwrap());
        let told: Vec<String> = behind.unwrap().iter().map(ToString::to_string).collect();
        assert!(
            told.contains(&"the name server ns2.example.org does not answer".into()),
            "{kind:?}: {told:?}"
        );
    }
}

/// The warnings of `apply --check` for a name whose servers are .1 to .3.
fn warnings(dns: &Dns, host: &str) -> Vec<String> {
    survey(dns, host, &(1..=3).map(address).collect())
}

#[needs(root, "ip", "named")]
#[test]
fn wrong_setups_are_reported_with_cause_and_remedy_before_anything_is_changed() {
    let (namespace, directory) = (namespace(), tempfile::tempdir().unwrap());
    let records = "www 60 IN A 192.0.2.1\nlong 86400 IN A 192.0.2.1\nshop IN A 203.0.113.5\nalias IN CNAME www\nok IN A 192.0.2.2\n";
    let _server = NameServer::primary(Kind::Bind, &namespace, directory.path(), &[PRIMARY], records).unwrap();
    let dns = access(PRIMARY, directory.path()).unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    fs::write(path("bad"), "my key\n").unwrap();
    fs::write(path("old"), "hmac-sha256:stead:b2xkIGFuZCByZXBsYWNlZCwgb2xkIGFuZCByZXBsYWNlZA==\n").unwrap();
    let with = |change: fn(&mut Dns)| {
        let mut dns = dns.clone();
        change(&mut dns);
        dns
    };
    let cases = [
        (dns.clone(), HOST, ""),
        (dns.clone(), "long.example.org", "may cache the current address of long.example.org for 86400 s"),
        (dns.clone(), "new.example.org", "does not let the key stead change new.example.org"),
        (dns.clone(), "shop.example.org", "203.0.113.5, which is not one of your servers"),
        (dns.clone(), "alias.example.org", "set `host` to www.example.org"),
        (Dns { token_file: path("bad"), ..dns.clone() }, "ok.example.org", "tsig-keygen"),
        (
            Dns { token_file: path("old"), ..dns.clone() },
            "ok.example.org",
            "a different secret for the key stead",
        ),
        (
            with(|dns| dns.zone = "example.com".into()),
            "www.example.com",
            "does not serve the zone example.com",
        ),
        (with(|dns| dns.server = Some("10.53.0.2".into())), "ok.example.org", "10.53.0.2 does not answer"),
        (with(|dns| dns.server = None), "ok.example.org", "server = \"ns1.example.org\""),
        (
            with(|dns| dns.service = "godaddy".into()),
            "ok.example.org",
            "does not support the DNS service \"godaddy\"",
        ),
    ];
    for (dns, host, wanted) in cases {
        let told = namespace.run(|| warnings(&dns, host)).unwrap();
        match wanted {
            "" => assert_eq!(told, Vec::<String>::new(), "{host}"),
            _ => assert!(
                told.iter().any(|told| told.contains(wanted)),
                "{host}: {wanted:?} is not in {told:?}"
            ),
        }
    }
    let unknown = namespace.run(|| survey(&dns, "shop.example.org", &BTreeSet::new())).unwrap();
    assert_eq!(unknown.len(), 1, "before there is a mesh, any address may be that of a server: {unknown:?}");
    let servers = BTreeSet::from([PRIMARY, address(1)]);
    let told = namespace.run(|| survey(&dns, HOST, &servers)).unwrap();
    assert!(
        matches!(told.as_slice(), [one] if one.contains("ns1.example.org of the zone example.org runs on one of your servers")),
        "{told:?}"
    );
}

#[needs(root, "ip", "named")]
#[test]
fn a_zone_with_dnssec_keys_gets_a_note() {
    for (records, notes) in
        [("", 0), ("@ IN DNSKEY 257 3 15 mZ1hC8Y0vWdb5z8bT1e5Yk0cQwq3lGHqj1H3m6N2X0s=", 1)]
    {
        let (namespace, directory) = (namespace(), tempfile::tempdir().unwrap());
        let _server =
            NameServer::primary(Kind::Bind, &namespace, directory.path(), &[PRIMARY], records).unwrap();
        let dns = access(PRIMARY, directory.path()).unwrap();
        let found = namespace.run(|| inspect(&dns, HOST, &BTreeSet::new())).unwrap();
        assert_eq!(found.notes.iter().filter(|note| note.contains("DNSSEC")).count(), notes, "{found:?}");
    }
}
