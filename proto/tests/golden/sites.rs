//! Samples of the site: services with every kind of check and restart, endpoints with every driver, the
//! policy.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::dns::Dns;
use stead_proto::features::fence::spec::{FenceAction, FencePolicy, FenceStep};
use stead_proto::features::fence::{Fenced, Fencing};
use stead_proto::floating_ip::FloatingIp;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::outside::Watch;
use stead_proto::service::{Check, Restart, RestartHow, Service, StatusRange};
use stead_proto::site::{Driver, EndpointSpec, HoldingText, MembershipPolicy, SettingError, Site};

use crate::parts::{UNIX_MS, name};
use crate::sample::{Samples, every};
use crate::{notify, traffic};

fn checks() -> [(&'static str, Check); 4] {
    every!(Check:
        Http {
            port: 8_080,
            path: "/health?deep=1".into(),
            host: Some("www.example.org".into()),
            expect: StatusRange { from: 200, to: 299 },
            tls: false,
            socket: None,
        };
        Tcp { port: 5_432 };
        Exec { command: vec!["/usr/bin/pg_isready".into(), "-q".into()] };
        Socket { path: "/run/mysqld/mysqld.sock".into() };
    )
}

fn restarts() -> [(&'static str, RestartHow); 2] {
    every!(RestartHow:
        Unit("nginx.service".into());
        Command(vec!["/usr/local/bin/restart-db".into(), "--now".into()]);
    )
}

fn drivers() -> [(&'static str, Driver); 5] {
    every!(Driver:
        Vip;
        Exec(vec!["/usr/local/bin/move".into(), "dns".into()]);
        Dns(by_name());
        FloatingIp(floating_ip());
        Tunnel(name("out"));
    )
}

fn floating_ip() -> FloatingIp {
    let server = Some("http://127.0.0.1:8080".into());
    FloatingIp {
        service: "hetzner".into(),
        token_file: "/etc/stead/hetzner.token".into(),
        server,
        dns: Some(by_name()),
        region: None,
    }
}

fn by_name() -> Dns {
    Dns {
        service: "rfc2136".into(),
        zone: "example.org".into(),
        ttl_s: 300,
        token_file: "/etc/stead/dns.key".into(),
        server: Some("ns1.example.org:5353".into()),
    }
}

fn restart(how: RestartHow) -> Restart {
    Restart { how, patience_ms: 150, backoff_ms_min: 1_000, backoff_ms_max: 300_000 }
}

/// An HTTP check with the fields of later versions.
fn later_http() -> Check {
    let expect = StatusRange { from: 200, to: 299 };
    let socket = Some("/run/app.sock".into());
    Check::Http { port: 443, path: "/".into(), host: None, expect, tls: true, socket }
}

/// One service per check of the first version, restarted by a unit, by a command, and not at all.
fn services() -> Vec<Service> {
    let mut hows = restarts().into_iter().map(|(_, how)| restart(how));
    let service = |(kind, check): (&str, Check)| {
        let mut service = Service::new(name(&kind.to_lowercase()), check);
        service.restart = hows.next();
        service
    };
    checks().into_iter().take(3).map(service).collect()
}

/// One endpoint per driver. The first has an IPv4 address, the others IPv6.
pub(crate) fn endpoints() -> Vec<EndpointSpec> {
    let spec = |(place, (_, driver)): (usize, (&str, Driver))| EndpointSpec {
        address: if place == 0 { "192.0.2.10" } else { "2001:db8::10" }.parse().unwrap(),
        ports: vec![80, 443],
        host: Some("www.example.org".into()),
        services: BTreeSet::from([name("http"), name("tcp")]),
        driver,
        lease_ms: 350,
        prefer: vec![name("berlin-3"), name("berlin-1")],
        forward: None,
        aliases: Vec::new(),
        lease_mode: Default::default(),
        holding: HoldingText {
            title: "Gleich zurück".into(),
            message: "Nothing is lost.".into(),
            retry_after_s: 120,
            ..HoldingText::default()
        },
    };
    drivers().into_iter().enumerate().map(spec).collect()
}

fn charter() -> MembershipPolicy {
    MembershipPolicy {
        isolate_after_ms: None,
        last_server: false,
        demote_after_ms: 600_000,
        promote_after_ms: 30_000,
        voters_min: 3,
        pair: true,
        isolate: true,
        tiebreaker: None,
    }
}

fn fence() -> FencePolicy {
    FencePolicy {
        command: vec!["/usr/local/bin/fence".into(), "now".into()],
        nodes_max: 2,
        until_unix_ms: UNIX_MS,
        steps: Vec::new(),
        by: Vec::new(),
    }
}

pub(crate) const fn fenced() -> Fenced {
    Fenced { node: NodeId(300), epoch: 70_000, failed: None }
}

pub(crate) fn fencing() -> Fencing {
    let failed = Fenced { failed: Some("status 3".into()), ..fenced() };
    Fencing { attempt: 2, epoch: 70_000, by: NodeId(3), since_unix_ms: UNIX_MS, outcome: Some(failed) }
}

const fn watch() -> Watch {
    Watch { ssh_port: 2_222, login: None, ports: Vec::new() }
}

/// A valid site.
pub(crate) fn site() -> Site {
    Site {
        tokens: None,
        placement: Default::default(),
        services: services().into_iter().map(|service| (service.name.clone(), service)).collect(),
        endpoints: BTreeMap::from_iter([name("www"), name("dns")].into_iter().zip(endpoints())),
        charter: charter(),
        guard: traffic::policy(),
        watch: watch(),
        fence: Some(fence()),
        notify: notify::recipients(),
        certificates: BTreeMap::new(),
        databases: BTreeMap::new(),
        backups: BTreeMap::new(),
        files: BTreeMap::new(),
        firewall: None,
        integrity: Default::default(),
        configuration: Default::default(),
        rebuild: None,
        status: None,
        abuse: None,
        pages: Default::default(),
        heartbeats: Default::default(),
        release: None,
        accounting: None,
        offsite: None,
        away: Default::default(),
    }
}

pub(crate) fn add(samples: &mut Samples) {
    let limit = COMMAND_FRAME_BYTES_MAX;
    samples.add_all("service::Check", checks(), limit);
    samples.add("service::Check::Http::later", later_http(), limit);
    samples.add("service::StatusRange", StatusRange { from: 200, to: 399 }, limit);
    samples.add_all("service::RestartHow", restarts(), limit);
    for (how, value) in restarts() {
        samples.add(&format!("service::Restart::{how}"), restart(value), limit);
    }
    for service in services() {
        samples.add(&format!("service::Service::{}", service.name), service, limit);
    }
    samples.add("dns::Dns", by_name(), limit);
    samples.add("floating_ip::FloatingIp", floating_ip(), limit);
    samples.add_all("site::Driver", drivers(), limit);
    for ((driver, _), spec) in drivers().into_iter().zip(endpoints()) {
        samples.add(&format!("site::EndpointSpec::{driver}"), spec, limit);
    }
    samples.add("site::HoldingText", HoldingText::default(), limit);
    samples.add("site::Charter", charter(), limit);
    samples.add(
        "site::Charter::later",
        MembershipPolicy { tiebreaker: Some(name("www")), ..charter() },
        limit,
    );
    samples.add(
        "site::Complaint",
        SettingError { key: "endpoint.www.lease".into(), text: "5 ms".into() },
        limit,
    );
    samples.add("outside::Watch", watch(), limit);
    samples.add("fence::FencePolicy", fence(), limit);
    samples.add_all(
        "fence::FenceAction",
        every!(FenceAction: PowerOff; Firewall("38".into()); Revoke;),
        limit,
    );
    let (service, token_file, region) =
        ("aws".into(), "/etc/stead/fence.key".into(), Some("eu-central-1".to_owned()));
    let step = FenceStep {
        action: FenceAction::Firewall("sg-1".into()),
        service,
        token_file,
        server: None,
        region: region.clone(),
    };
    samples.add("fence::FenceStep", step.clone(), limit);
    samples.add(
        "fence::FencePolicy::later",
        FencePolicy { steps: vec![step], by: vec![name("tiny")], ..fence() },
        limit,
    );
    samples.add("floating_ip::FloatingIp::later", FloatingIp { region, ..floating_ip() }, limit);
    samples.add("fence::Fencing", fencing(), limit);
    samples.add("fence::Fenced", fenced(), limit);
    samples.add("site::Site", site(), limit);
    samples.add("site::Site::empty", Site::default(), limit);
}
