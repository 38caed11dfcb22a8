//! Samples of the replicated state, as stored in a snapshot, and of the admin plane.

use std::collections::BTreeMap;

use stead_proto::admin::{
    Answer, EndpointStatus, FallbackSeen, HandshakeRefusal, PeerRefusal, PeerStatus, Request, Status,
    TransportSeen,
};
use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::Outcome;
use stead_proto::history::{Bucket, History, HistorySample, NodeSeen, Series};
use stead_proto::id::NodeId;
use stead_proto::limits::{
    ADMIN_FRAME_BYTES_MAX, COMMAND_FRAME_BYTES_MAX, HISTORY_BYTES_MAX, SNAPSHOT_BYTES_MAX,
};
use stead_proto::liveness::Liveness;
use stead_proto::outside::HostKey;
use stead_proto::recovery::Part;
use stead_proto::roster::Role;
use stead_proto::seed::Seed;
use stead_proto::site::Driver;
use stead_proto::state::{Invitation, SiteVersion, State};

use crate::commands::{incidents, refusal, signed_order};
use crate::parts::{CLUSTER, UNIX_MS, config, epoch, genesis, name, plan, public};
use crate::sample::{Samples, every};
use crate::{commands, notify, reports, sites, tribunal};

fn site_version() -> SiteVersion {
    SiteVersion {
        version: 300,
        by: "ann".into(),
        unix_ms: UNIX_MS,
        text: "[service.http]\n".into(),
        site: sites::site(),
    }
}

fn begun() -> State {
    State::begin(CLUSTER, &genesis())
}

/// Sets every field explicitly, so that a new field without a sample does not compile.
fn state() -> State {
    let genesis = genesis();
    State {
        cluster: CLUSTER,
        applied: 70_001,
        digest: [0xd1; 32],
        members: genesis.members.into_iter().map(|member| (member.id, member)).collect(),
        roster_index: 251,
        isolations: BTreeMap::from([(NodeId(300), tribunal::isolation())]),
        fences: BTreeMap::from([(NodeId(300), sites::fencing())]),
        fences_spent: 1,
        node_id_max: NodeId(301),
        former_keys: vec![public(97), public(96)],
        operators: genesis.operators,
        invitations: BTreeMap::from([(public(95), invitation())]),
        config: config(),
        site: sites::site(),
        site_version: 300,
        site_history: vec![SiteVersion { version: 299, ..site_version() }.into(), site_version().into()],
        host_keys: BTreeMap::from([(NodeId(1), HostKey([8; 32]))]),
        plans: BTreeMap::from([(name("www"), plan())]),
        incidents: incidents(),
        told: notify::marks(),
        recoveries: vec![commands::recovered()],
        version: MeshVersion::default(),
        databases: BTreeMap::new(),
        backups: BTreeMap::new(),
        trial: None,
        baselines: Default::default(),
        absence: None,
        rebuilds: Vec::new(),
        rollouts: BTreeMap::new(),
        releases: Default::default(),
        quarantines: BTreeMap::new(),
        forced_moves: BTreeMap::new(),
        moves: BTreeMap::new(),
        answered: Default::default(),
        late_copies: BTreeMap::new(),
        files: BTreeMap::new(),
    }
}

fn invitation() -> Invitation {
    Invitation { name: name("c"), role: Role::Witness, until_unix_ms: UNIX_MS, used: true }
}

fn handshakes() -> [(&'static str, HandshakeRefusal); 7] {
    every!(HandshakeRefusal:
        UnknownKey;
        EvictedKey;
        WrongNode;
        WrongMesh;
        WrongPlane;
        Malformed;
        Crowded;
    )
}

fn peer_refusal() -> PeerRefusal {
    PeerRefusal { peer: Some(NodeId(300)), why: HandshakeRefusal::WrongMesh, ms_ago: 70_000 }
}

fn transport() -> TransportSeen {
    let causes = |first: u64| (first..).zip(handshakes()).map(|(count, (_, why))| (why, count)).collect();
    TransportSeen {
        refused: causes(1),
        refused_by_peers: causes(250),
        last_refused_by_peer: Some(peer_refusal()),
        evicted: 11,
        duplicates: 12,
        stale: 13,
        datagrams_dropped: 14,
        oversize: 15,
        reports_dropped: 16,
        busy: 17,
        calls_timed_out: 70_000,
    }
}

fn peer(liveness: Liveness) -> PeerStatus {
    PeerStatus {
        node: NodeId(300),
        liveness,
        since_ms: 70_000,
        heard_ms_ago: Some(251),
        report: Some((250, reports::full())),
    }
}

pub(crate) fn endpoint() -> EndpointStatus {
    EndpointStatus {
        name: name("www"),
        serving: Some((epoch(70_000, 1), 349)),
        promised: Some((NodeId(300), epoch(70_000, 1))),
        ready: true,
        holding_page: true,
        trouble: Some("the uplink is down".into()),
        lease_ms: None,
    }
}

fn rung() -> FallbackSeen {
    FallbackSeen {
        part: "egress sensor".into(),
        rung: "kernel counters".into(),
        best: false,
        cost: "raw SYNs that answer nobody".into(),
        remedy: "install a kernel with BPF".into(),
    }
}

pub(crate) fn status() -> Status {
    let silent = PeerStatus { heard_ms_ago: None, report: None, ..peer(Liveness::Lost) };
    Status {
        node: NodeId(1),
        version: "0.1.0".into(),
        uptime_ms: UNIX_MS,
        waiting: Some("waits for a majority".into()),
        leader_fresh: true,
        state: state(),
        own: reports::full(),
        peers: vec![peer(Liveness::Up), silent],
        endpoints: vec![endpoint()],
        transport: transport(),
        rungs: vec![rung(), FallbackSeen::default()],
        cases: vec![tribunal::case()],
        evidence: reports::signed(),
        recipients: notify::seen(),
        readable: BTreeMap::new(),
        vendor: String::new(),
        votes_in_ms: 0,
        unaccounted: None,
    }
}

fn node_seen() -> NodeSeen {
    NodeSeen { out: 4_000, inbound: 300, silent_ms: 70_000 }
}

fn stretch() -> Bucket {
    Bucket {
        from_unix_ms: UNIX_MS,
        seen_ms: 10_000,
        nodes: BTreeMap::from([(NodeId(300), node_seen())]),
        unserved_ms: BTreeMap::from([(name("www"), 380)]),
    }
}

fn series() -> Series {
    Series { span_ms: 10_000, stretches: vec![stretch(), Bucket::default()] }
}

fn history() -> History {
    let moment = HistorySample {
        down_before_start: Vec::new(),
        span_ms: 1_000,
        nodes: vec![(NodeId(300), node_seen())],
        unserved_ms: vec![(name("www"), 380)],
    };
    let mut history = History::default();
    // The sample and its downtime lie within the buckets that begin at this time.
    history.add(UNIX_MS + 1_000, &moment);
    history
}

fn requests() -> [(&'static str, Request); 17] {
    every!(Request: Status; StatusOf(NodeId(300)); Submit(signed_order()); Genesis; Witness(signed_order()); History(UNIX_MS); Remains; Recover(signed_order()); Snapshots(name("main"));
        Survey(stead_proto::features::database::spec::Installation::Container("db".into())); Inspect; Forecast; Secrets;
        Release(NodeId(300)); Undo(crate::parts::name("up"), crate::hostile::UNDO);
        UseToken(crate::parts::name("www"), stead_proto::site::tokens::TokenUse::Account(NodeId(300))); Restrictions;)
}

fn answers() -> [(&'static str, Answer); 17] {
    every!(Answer:
        Status(Box::new(status()));
        Committed { index: 70_001, outcome: Outcome::Site(300) };
        Refused(refusal());
        Unavailable { why: "no leader".into(), unknown: true };
        Genesis(genesis().encode().unwrap());
        History(series());
        Remains(commands::remains());
        Recovers(Part::Follower);
        Snapshots(vec![crate::backups::snapshot()]);
        Survey(crate::databases::SURVEY);
        Inspection(crate::hosts::inspection().into());
        Forecast(crate::upkeep::forecast().into());
        Secrets([("a".into(), stead_proto::features::notify::Secret::Here("b".into()))].into());
        Release(crate::release::comparison().into());
        Undo(crate::hostile::preview());
        TokenUsed(None);
        Restrictions("{}".into());
    )
}

fn parts_in_a_recovery() -> [(&'static str, Part); 3] {
    every!(Part: Heir; Follower; Lost;)
}

pub(crate) fn add(samples: &mut Samples) {
    samples.add("state::SiteVersion", site_version(), SNAPSHOT_BYTES_MAX);
    samples.add("state::invitations::Invitation", invitation(), SNAPSHOT_BYTES_MAX);
    samples.add("state::State::begun", begun(), SNAPSHOT_BYTES_MAX);
    samples.add("state::State::full", state(), SNAPSHOT_BYTES_MAX);
    let raised = State { version: MeshVersion(2), ..begun() };
    samples.add("state::State::of version 2", raised, SNAPSHOT_BYTES_MAX);

    samples.add("seed::Seed", Seed::of(&state(), 251), COMMAND_FRAME_BYTES_MAX);
    samples.add_all("admin::Request", requests(), COMMAND_FRAME_BYTES_MAX);
    samples.add_all("admin::Answer", answers(), ADMIN_FRAME_BYTES_MAX);
    samples.add("admin::Status", status(), ADMIN_FRAME_BYTES_MAX);
    let readable = BTreeMap::from([(NodeId(300), MeshVersion(2))]);
    samples.add("admin::Status::of version 2", Status { readable, ..status() }, ADMIN_FRAME_BYTES_MAX);
    samples.add(
        "admin::Status::of version 4",
        Status { vendor: "Hetzner".into(), ..status() },
        ADMIN_FRAME_BYTES_MAX,
    );
    for (word, liveness) in reports::liveness() {
        samples.add(&format!("admin::PeerStatus::{word}"), peer(liveness), ADMIN_FRAME_BYTES_MAX);
    }
    samples.add_all("recovery::Part", parts_in_a_recovery(), ADMIN_FRAME_BYTES_MAX);
    samples.add("recovery::Remains", commands::remains(), ADMIN_FRAME_BYTES_MAX);
    samples.add_all("admin::HandshakeRefusal", handshakes(), ADMIN_FRAME_BYTES_MAX);
    samples.add("admin::PeerRefusal", peer_refusal(), ADMIN_FRAME_BYTES_MAX);
    samples.add("admin::TransportSeen", transport(), ADMIN_FRAME_BYTES_MAX);
    samples.add("admin::RungSeen", rung(), ADMIN_FRAME_BYTES_MAX);
    samples.add("admin::EndpointStatus", endpoint(), ADMIN_FRAME_BYTES_MAX);
    samples.add("history::NodeSeen", node_seen(), ADMIN_FRAME_BYTES_MAX);
    samples.add("history::Stretch", stretch(), ADMIN_FRAME_BYTES_MAX);
    samples.add("history::Series", series(), ADMIN_FRAME_BYTES_MAX);
    samples.add("history::History", history(), HISTORY_BYTES_MAX);
}

#[test]
fn who_cannot_read_an_answer_is_told_to_upgrade() {
    let mut status = status();
    let later = sites::endpoints().into_iter().find(|spec| matches!(spec.driver, Driver::Dns(_)));
    status.state.site.endpoints.insert(name("later"), later.unwrap());
    let answer = Answer::Status(Box::new(status));
    let read = |version| {
        let frame = answer.clone().encode_for(MeshVersion(version)).unwrap();
        assert!(frame[0] <= version);
        codec::decode::<Answer>(&frame, ADMIN_FRAME_BYTES_MAX).unwrap()
    };
    assert!(matches!(read(2), Answer::Unavailable { why, .. } if why.contains("upgrade")));
    assert!(matches!(read(3), Answer::Status(_)));
}
