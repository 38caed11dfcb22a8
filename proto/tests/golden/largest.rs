//! Checks that the largest values that the other limits allow fit their frames. A node whose report is too
//! long could not report at all.

use std::collections::BTreeMap;
use std::net::IpAddr;

use stead_proto::codec;
use stead_proto::command::{Command, PlanReason};
use stead_proto::detect::{Detector, Inbound, Level};
use stead_proto::features::backup::BackupSeen;
use stead_proto::features::database::{Change, DatabaseSeen, DatabasesSeen, Position, Problem, Request};
use stead_proto::features::fence::Fenced;
use stead_proto::features::files::FilesSeen;
use stead_proto::features::forwarding::{Activity, ForwarderSeen};
use stead_proto::features::integrity::baseline::{Baseline, FileChange, IntegritySeen, Item};
use stead_proto::features::integrity::comparison::Baselines;
use stead_proto::features::notify::{Mark, Phase};
use stead_proto::flood::monitor::{
    Attacked, Flood, InSeen, OutSeen, QueueSeen, SENDER_BYTES_MAX, SENDERS_MAX, TARGETS_MAX, ThrottleState,
    TrafficSeen,
};
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::{Incident, IncidentKind, Line};
use stead_proto::incident_text::IncidentText;
use stead_proto::isolation::{Accusation, Certificate, EvidenceKind as Found, Place, Sanction, Subject};
use stead_proto::lease::{Message as Lease, Verdict};
use stead_proto::limits::{
    BASELINES_BYTES_MAX, COMMAND_FRAME_BYTES_MAX, ENDPOINTS_MAX, FENCE_RESULTS_MAX, FORMER_KEYS_MAX,
    GROUNDS_MAX, INCIDENT_LINES_MAX, INCIDENTS_MAX, ITEM_NAME_BYTES_MAX, ITEM_VERSION_BYTES_MAX,
    LEASE_FRAME_BYTES_MAX, NAME_BYTES_MAX, NODES_MAX, NOTIFY_MAX, REPORT_FRAME_BYTES_MAX, SERVICES_MAX,
    SITE_HISTORY_MAX, SNAPSHOT_BYTES_MAX, TEXT_BYTES_MAX, VOTERS_MAX,
};
use stead_proto::memory::Memory;
use stead_proto::message::Message;
use stead_proto::order::{Act, Order};
use stead_proto::outside::{HostKey, HostKeyCheck, Ssh};
use stead_proto::plan::{Epoch, Plan, Successor};
use stead_proto::report::{GateSeen, Head, LeaseSeen, Reach, Report, ServiceSeen};
use stead_proto::roster::Member;
use stead_proto::routing::{Progress, RoutingSeen};
use stead_proto::sign::{Signed, Statement};
use stead_proto::state::{SiteVersion, State};

use crate::parts::{CLUSTER, genesis, key, made_of, member};
use crate::reports;

const NODE: NodeId = NodeId(u64::MAX);
const EPOCH: Epoch = Epoch { plan: u64::MAX, rank: u32::MAX };

fn text() -> String {
    "x".repeat(TEXT_BYTES_MAX)
}

fn name(number: usize) -> Name {
    format!("{number:0>NAME_BYTES_MAX$}").parse().unwrap()
}

/// One for each failed fallback level, one for a missing privilege, and one spare.
const SHORTFALLS: usize = 5;

/// Every detector, target and program that a record may name.
fn traffic() -> TrafficSeen {
    let every = u32::MAX;
    let address = IpAddr::from([0xff; 16]);
    let flood = Flood {
        began_unix_ms: u64::MAX,
        ended_unix_ms: Some(u64::MAX),
        worst: Level::Convict,
        detectors: Detector::ALL.into(),
        peak: every,
        sent: u64::MAX,
        escaped: u64::MAX,
        targets: vec![address; TARGETS_MAX],
        senders: vec!["x".repeat(SENDER_BYTES_MAX); SENDERS_MAX],
    };
    let attack = Attacked {
        began_unix_ms: u64::MAX,
        ended_unix_ms: Some(u64::MAX),
        peak: every,
        received: u64::MAX,
        queue_full: u64::MAX,
    };
    let top = Some((address, u16::MAX));
    TrafficSeen {
        out: OutSeen { syn: every, cut: every, forged: every, unanswered: every, destinations: every, top },
        inbound: InSeen {
            syn: every,
            queue_full: every,
            state: Inbound::UnderAttack,
            member: Some((address, every)),
            shielded: true,
            fullest: Some(QueueSeen { port: u16::MAX, used: every, max: every }),
        },
        posture: ThrottleState::Throttled,
        alarms: Detector::ALL.map(|detector| (detector, Level::Convict)).into(),
        flood: Some(flood),
        attack: Some(attack),
        blinded: Detector::ALL.into(),
        meddled: Some(text()),
    }
}

fn forwarder() -> ForwarderSeen {
    let all = || (0..NODES_MAX as u64).map(|number| NodeId(u64::MAX - number)).collect();
    let [open, sent, received, failed, limited, bytes] = [u64::MAX; 6];
    ForwarderSeen {
        public: (0..stead_proto::limits::ADDRESSES_MAX).map(|number| [number as u8; 16].into()).collect(),
        problem: Some(text()),
        unreachable: all(),
        activity: Activity { connected: all(), open, sent, received, failed, limited, bytes },
        ..crate::forward::seen()
    }
}

fn databases() -> DatabasesSeen {
    let (seen, at) = (crate::databases::seen(), Position { timeline: u32::MAX, lsn: u64::MAX });
    let copy = DatabaseSeen {
        revision: u64::MAX,
        position: Some(at),
        followed: u64::MAX,
        confirmed: at,
        request: Some(Request {
            revision: u64::MAX,
            nonce: u64::MAX,
            change: Change::Grow { node: NODE, floor: at },
        }),
        problem: Some(Problem::Failed(text())),
        ..seen.copies.values().next().unwrap().clone()
    };
    let copies = (0..stead_proto::limits::DATABASES_MAX).map(|number| (name(number), copy.clone())).collect();
    DatabasesSeen { copies, relay_problem: Some(text()), ..seen }
}

fn item(number: usize) -> (String, Item) {
    let item = Item { digest: [255; 32], version: "1".repeat(ITEM_VERSION_BYTES_MAX) };
    (format!("{number:ITEM_NAME_BYTES_MAX$}"), item)
}

fn report() -> Report {
    let lease = |number| LeaseSeen {
        endpoint: name(number),
        highest: EPOCH,
        promised: Some((NODE, EPOCH)),
        holding: Some(EPOCH),
        yields: true,
    };
    let routing = |number| RoutingSeen {
        endpoint: name(number),
        epoch: Some(EPOCH),
        progress: Progress::Unable(text()),
        is_fallback: true,
    };
    let mut report = Report {
        from: NODE,
        incarnation: u64::MAX,
        sequence: u64::MAX,
        unix_ms: u64::MAX,
        services: (0..SERVICES_MAX).map(|number| (name(number), ServiceSeen::Down(text()))).collect(),
        leases: (0..ENDPOINTS_MAX).map(lease).collect(),
        reach: vec![
            (
                NODE,
                Reach {
                    heard_ms_ago: u32::MAX,
                    rtt_us: u32::MAX,
                    head: Some(Head {
                        at: Place { incarnation: u64::MAX, sequence: u64::MAX },
                        link: [255; 32]
                    }),
                    ssh: Some(Ssh::Key(HostKey([255; 32]))),
                    at: Some(IpAddr::from([255; 16])),
                    looked: Some(HostKeyCheck { s_ago: u32::MAX, at: Some(IpAddr::from([255; 16])) }),
                    copy: Some(IpAddr::from([255; 16])),
                }
            );
            NODES_MAX
        ],
        isolated: vec![NODE; NODES_MAX],
        forwarder: Some(forwarder()),
        databases: Some(databases().into()),
        backups: (0..stead_proto::limits::BACKUPS_MAX)
            .map(|number| {
                (
                    name(number),
                    BackupSeen {
                        problem: Some(text()),
                        restorable_unix_ms: Some([u64::MAX; 2]),
                        ..crate::backups::seen()
                    },
                )
            })
            .collect(),
        files: (0..stead_proto::limits::DIRECTORIES_MAX)
            .map(|number| (name(number), FilesSeen { problem: Some(text()), ..crate::files::seen() }))
            .collect(),
        integrity: Some(Box::new(IntegritySeen {
            revision: u64::MAX,
            changes: vec![
                FileChange {
                    name: item(0).0,
                    now: Some(item(0).1),
                    ..crate::hosts::seen().changes.remove(0)
                };
                6
            ],
            ..crate::hosts::seen()
        })),
        fenced: vec![Fenced { node: NODE, epoch: u64::MAX, failed: Some(text()) }; FENCE_RESULTS_MAX],
        gate: GateSeen { rung: "lifetime".into(), slack_ms: u32::MAX, shortfalls: vec![text(); SHORTFALLS] },
        traffic: traffic(),
        routing: (0..ENDPOINTS_MAX).map(routing).collect(),
        ..reports::full()
    };
    assert!(key(1).sign(CLUSTER, &report).is_err(), "it fits without being shortened");
    report.shorten();
    report
}

fn evidence() -> Vec<Signed<Report>> {
    vec![key(1).sign(CLUSTER, &report()).unwrap(); VOTERS_MAX]
}

fn seats() -> Vec<Successor> {
    vec![Successor { node: NODE, slack_ms: u32::MAX }; NODES_MAX]
}

#[test]
fn the_largest_report_can_be_signed_and_sent() {
    let signed = key(1).sign(CLUSTER, &report()).unwrap();
    assert!(codec::encode(&signed, REPORT_FRAME_BYTES_MAX).is_ok());
    // The envelope of a statement must fit too.
    let longest = (key(1).public(), vec![0_u8; Report::BYTES_MAX], vec![0_u8; 64]);
    assert!(codec::encode(&longest, REPORT_FRAME_BYTES_MAX).is_ok());
}

#[test]
fn the_largest_datagram_fits() {
    let verdict = Verdict::Refused { highest: EPOCH, retry_after_ms: u32::MAX, promised_to: Some(NODE) };
    let length = Some(stead_proto::lease::Length { lease_ms: u32::MAX, slack_ms: u32::MAX });
    let answer = Lease::Answer { epoch: EPOCH, config_index: u64::MAX, seq: u64::MAX, verdict, length };
    let (incarnation, term, durable) = (u64::MAX, u64::MAX, (u64::MAX, u64::MAX));
    let proof = key(1).sign(CLUSTER, &stead_proto::report::Progress { incarnation, term, durable }).ok();
    let memory = Memory { incarnation, term, durable, shared: u64::MAX, proof };
    for message in [Message::Lease(name(0), answer), Message::Recalled(Some(memory))] {
        assert!(message.encode().unwrap().len() <= LEASE_FRAME_BYTES_MAX / 2, "{message:?}");
    }
}

#[test]
fn the_largest_evidence_fits_a_command() {
    let ground = PlanReason::Witnessed { reports: evidence(), because: text(), cause: None };
    let plan =
        Command::Plan { endpoint: name(0), parent: u64::MAX, seats: seats(), ground, unix_ms: u64::MAX };
    assert!(codec::encode(&plan, COMMAND_FRAME_BYTES_MAX).is_ok());
}

#[test]
fn the_largest_order_fits_a_command() {
    let order = |text| Order { serial: u64::MAX, act: Act::Apply { base: 1, site: Box::default(), text } };
    let around = codec::encode(&order("x".repeat(70_000)), Order::BYTES_MAX).unwrap().len() - 70_000;
    let longest = order("x".repeat(Order::BYTES_MAX - around));
    let signed = key(99).sign(CLUSTER, &longest).unwrap();
    assert_eq!(signed.bytes().len(), Order::BYTES_MAX);
    assert!(codec::encode(&Command::Order(signed), COMMAND_FRAME_BYTES_MAX).is_ok());
}

#[test]
fn the_largest_state_fits_a_snapshot() {
    // The longest remark: a free text and two names.
    let (by, node) = (name(0), name(0).to_string());
    let remark = IncidentText::IsolatedByOperator { by, node, reason: text() };
    let line = || Line { unix_ms: u64::MAX, text: String::new(), remark: Some(remark.clone()) };
    let incident = |id: u64| Incident {
        id,
        matter: IncidentKind::ServiceDown(NODE, name(0)),
        opened_unix_ms: u64::MAX,
        closed_unix_ms: Some(u64::MAX),
        lines: (0..INCIDENT_LINES_MAX).map(|_| line()).collect(),
        lines_dropped: u32::MAX,
    };
    let incidents: BTreeMap<u64, Incident> =
        (0..u64::try_from(INCIDENTS_MAX).unwrap()).map(|id| (u64::MAX - id, incident(id))).collect();
    // The text represents both text and site here, since both had to fit in one order.
    let version = || SiteVersion {
        version: u64::MAX,
        by: name(0).to_string(),
        unix_ms: u64::MAX,
        text: "x".repeat(Order::BYTES_MAX),
        site: Default::default(),
    };
    let mark = Mark { phase: Phase::Over, by: Some(NODE) };
    let marks = || incidents.keys().map(|id| (*id, mark)).collect();
    let plan = Plan { index: u64::MAX, lease_ms: u32::MAX, seats: seats(), renews: Some(u64::MAX) };
    let ids = || (0..u64::try_from(NODES_MAX).unwrap()).map(|id| NodeId(u64::MAX - id));
    let state = State {
        former_keys: vec![member().key; FORMER_KEYS_MAX],
        members: ids().map(|id| (id, Member { id, ..member() })).collect(),
        site_history: (0..SITE_HISTORY_MAX).map(|_| version().into()).collect(),
        plans: (0..ENDPOINTS_MAX).map(|number| (name(number), plan.clone())).collect(),
        incidents: made_of(&incidents),
        baselines: Baselines {
            of: [(
                NODE,
                Baseline {
                    items: (0..=BASELINES_BYTES_MAX / (ITEM_NAME_BYTES_MAX + ITEM_VERSION_BYTES_MAX + 34))
                        .map(item)
                        .collect(),
                    ..Baseline::default()
                }
                .into(),
            )]
            .into(),
            ..Baselines::default()
        },
        told: (0..NOTIFY_MAX).map(|number| (name(number), marks())).collect(),
        ..State::begin(CLUSTER, &genesis())
    };
    // The state holds a second copy of the newest site. The rest of a snapshot is small.
    let room = SNAPSHOT_BYTES_MAX - Order::BYTES_MAX - 128 * 1024;
    let bytes = codec::encode(&state, room).unwrap().len();
    assert!(bytes > room / 2, "{bytes} bytes are no large state");
}

#[test]
fn the_largest_testimony_fits_a_datagram_and_the_largest_certificate_a_command() {
    let ground = Found::Contradiction { one: [1; 32], other: [2; 32] };
    let accusation = Accusation {
        subject: Subject { node: NODE, key: member().key },
        sanction: Sanction::Isolate,
        electorate: u64::MAX,
        by: NODE,
        grounds: vec![ground; GROUNDS_MAX],
        unix_ms: u64::MAX,
        heard: Some(Place { incarnation: u64::MAX, sequence: u64::MAX }),
    };
    let signed = key(1).sign(CLUSTER, &accusation).unwrap();
    assert!(codec::encode(&Message::Testimony(signed.clone()), LEASE_FRAME_BYTES_MAX).is_ok());
    let certificate = Certificate::of(vec![signed; VOTERS_MAX]);
    let isolate = Command::Isolate { certificate, unix_ms: u64::MAX };
    assert!(codec::encode(&isolate, COMMAND_FRAME_BYTES_MAX).is_ok());
}
