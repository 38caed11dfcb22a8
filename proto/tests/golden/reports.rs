//! Samples of reports, their signatures, and the recorded progress of peers.

use stead_proto::flood::monitor::TrafficSeen;
use stead_proto::health::Reason;
use stead_proto::id::NodeId;
use stead_proto::isolation::Place;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, LEASE_FRAME_BYTES_MAX, REPORT_FRAME_BYTES_MAX};
use stead_proto::liveness::Liveness;
use stead_proto::memory::{Memories, Memory, RecentStates};
use stead_proto::outside::{HostKey, HostKeyCheck, Ssh};
use stead_proto::report::{
    ConfigSeen, GateSeen, Head, LeaseSeen, LogSeen, NodeFault, Reach, Report, ServiceSeen, link,
};
use stead_proto::routing::{Progress, RoutingSeen};
use stead_proto::sign::{Signed, Statement};

use crate::parts::{CLUSTER, UNIX_MS, epoch, key, name};
use crate::sample::{Samples, every};
use crate::{sites, traffic};

fn services() -> [(&'static str, ServiceSeen); 4] {
    every!(ServiceSeen:
        Unknown;
        Healthy;
        Ailing("its port refuses connections: the application is not running".into());
        Down("status 503".into());
    )
}

fn unwell() -> [(&'static str, NodeFault); 6] {
    every!(NodeFault: DiskFull; StoreFailed; Stalled; UplinkMissing; AddressTaken; OutcastLetIn;)
}

fn ssh() -> [(&'static str, Ssh); 2] {
    every!(Ssh: Key(HostKey([8; 32])); Closed;)
}

fn progress() -> [(&'static str, Progress); 5] {
    every!(Progress:
        Ready;
        Pending;
        Active { since_unix_ms: UNIX_MS, took_ms: 251, old_until_unix_ms: UNIX_MS + 60_000 };
        Unable("ns1.example.org refuses the key".into());
        Blocked("another program keeps changing it".into());
    )
}

fn routing_seen() -> RoutingSeen {
    let [.., (_, progress)] = progress();
    RoutingSeen { endpoint: name("www"), epoch: Some(epoch(70_000, 1)), progress, is_fallback: false }
}

/// A report with the fields of later versions.
fn with_routing() -> Report {
    Report { routing: vec![routing_seen()], ..first() }
}

fn config_seen() -> ConfigSeen {
    ConfigSeen { index: 400, age_ms: 70_000, pair_left: true }
}

fn log_seen() -> LogSeen {
    LogSeen {
        term: 251,
        voted_for: NodeId(2),
        durable: (251, 70_001),
        applied: 70_000,
        digest: [0xd1; 32],
        leader: Some(NodeId(1)),
    }
}

fn lease_seen() -> LeaseSeen {
    LeaseSeen {
        endpoint: name("www"),
        highest: epoch(70_000, 2),
        promised: Some((NodeId(300), epoch(70_000, 1))),
        holding: Some(epoch(70_000, 0)),
        yields: false,
    }
}

fn looked() -> HostKeyCheck {
    HostKeyCheck { s_ago: 70_000, at: Some([192, 0, 2, 10].into()) }
}

fn reach() -> Reach {
    let ssh = Some(Ssh::Key(HostKey([8; 32])));
    Reach { heard_ms_ago: 251, rtt_us: 70_000, head: Some(head()), ssh, ..Reach::default() }
}

const fn head() -> Head {
    Head { at: Place { incarnation: 7, sequence: 250 }, link: [5; 32] }
}

fn gate_seen() -> GateSeen {
    GateSeen { rung: "tcx".into(), slack_ms: 100, shortfalls: vec!["no announcement by IPv6".into()] }
}

/// The first report of an incarnation, which has no predecessor.
fn first() -> Report {
    Report {
        progress: None,
        routes: Vec::new(),
        from: NodeId(3),
        incarnation: 1,
        sequence: 0,
        previous: [0; 32],
        unix_ms: 0,
        config: ConfigSeen::default(),
        log: LogSeen::default(),
        services: Vec::new(),
        leases: Vec::new(),
        reach: Vec::new(),
        isolated: Vec::new(),
        fenced: Vec::new(),
        gate: GateSeen::default(),
        unwell: Vec::new(),
        traffic: TrafficSeen::default(),
        certificates: Vec::new(),
        certificate_claim: None,
        databases: None,
        backups: std::collections::BTreeMap::new(),
        files: std::collections::BTreeMap::new(),
        firewall: None,
        integrity: None,
        access: None,
        upkeep: None,
        pages: Default::default(),
        idle: Default::default(),
        routing: Vec::new(),
        forwarder: None,
        freezes: Default::default(),
    }
}

/// The next report, with every field set.
pub(crate) fn full() -> Report {
    Report {
        progress: None,
        routes: Vec::new(),
        from: NodeId(300),
        incarnation: 7,
        sequence: 1,
        previous: link(&key(1).sign(CLUSTER, &first()).unwrap()),
        unix_ms: UNIX_MS,
        config: config_seen(),
        log: log_seen(),
        services: services().map(|(word, seen)| (name(&word.to_lowercase()), seen)).into(),
        leases: vec![lease_seen(), LeaseSeen { promised: None, holding: None, ..lease_seen() }],
        reach: vec![(NodeId(1), reach()), (NodeId(3), Reach::default())],
        isolated: vec![NodeId(1), NodeId(300)],
        fenced: vec![sites::fenced()],
        gate: gate_seen(),
        unwell: unwell().map(|(_, why)| why).into(),
        traffic: traffic::seen(),
        certificates: Vec::new(),
        certificate_claim: None,
        databases: None,
        backups: std::collections::BTreeMap::new(),
        files: std::collections::BTreeMap::new(),
        firewall: None,
        integrity: None,
        access: None,
        upkeep: None,
        pages: Default::default(),
        idle: Default::default(),
        routing: Vec::new(),
        forwarder: None,
        freezes: Default::default(),
    }
}

/// A full and a minimal report, for use as evidence.
pub(crate) fn signed() -> Vec<Signed<Report>> {
    vec![key(1).sign(CLUSTER, &full()).unwrap(), key(3).sign(CLUSTER, &first()).unwrap()]
}

pub(crate) fn memory() -> Memory {
    let log = full().log;
    Memory { shared: log.applied, ..Memory::of(&full(), &RecentStates::default()) }
}

fn memories() -> Memories {
    let mut memories = Memories::default();
    memories.saw(&full(), &RecentStates::default());
    memories.saw(&first(), &RecentStates::default());
    memories
}

pub(crate) fn liveness() -> [(&'static str, Liveness); 3] {
    every!(Liveness: Up; Cut; Lost;)
}

pub(crate) fn add(samples: &mut Samples) {
    let limit = Report::BYTES_MAX;
    samples.add_all("report::ServiceSeen", services(), limit);
    samples.add_all("report::Unwell", unwell(), limit);
    samples.add_all("outside::Ssh", ssh(), limit);
    samples.add_all("routing::Progress", progress(), limit);
    samples.add("routing::RoutingSeen", routing_seen(), limit);
    let fallback = RoutingSeen { is_fallback: true, ..routing_seen() };
    samples.add("routing::RoutingSeen::is_fallback", fallback, limit);
    samples.add("report::ConfigSeen", config_seen(), limit);
    samples.add("report::LogSeen", log_seen(), limit);
    samples.add("report::LeaseSeen", lease_seen(), limit);
    samples.add("report::Head", head(), limit);
    samples.add("outside::HostKey", HostKey([8; 32]), limit);
    samples.add("report::Reach", reach(), limit);
    samples.add("outside::Looked", looked(), limit);
    let later =
        Reach { at: looked().at, looked: Some(looked()), copy: Some([203, 0, 113, 9].into()), ..reach() };
    samples.add("report::Reach::later", later, limit);
    samples.add("report::GateSeen", gate_seen(), limit);
    samples.add("report::Report::first", first(), limit);
    samples.add("report::Report::full", full(), limit);
    samples.add("report::Report::later", with_routing(), limit);
    for (word, signed) in ["full", "first"].iter().zip(signed()) {
        samples.add(&format!("sign::Signed<Report>::{word}"), signed, REPORT_FRAME_BYTES_MAX);
    }
    samples.add("memory::Memory", memory(), LEASE_FRAME_BYTES_MAX);
    samples.add("memory::Memories", memories(), COMMAND_FRAME_BYTES_MAX);
    samples.add_all("liveness::Liveness", liveness(), COMMAND_FRAME_BYTES_MAX);
    let reasons = every!(Reason: Refused; Timeout; Bad("status 503".into()););
    samples.add_all("health::Reason", reasons, COMMAND_FRAME_BYTES_MAX);
}
