//! Samples of log entries and their results: orders, commands, outcomes, incidents.

use stead_proto::command::{Command, Outcome, PlanReason, Refusal};
use stead_proto::id::NodeId;
use stead_proto::incident::{Incident, IncidentKind, Incidents, Line};
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use stead_proto::order::{Act, Drill, Order};
use stead_proto::outside::HostKey;
use stead_proto::reason::Reason;
use stead_proto::recovery::{LogSummary, Recovered, Recovery};
use stead_proto::roster::{OperatorRole, Role};
use stead_proto::sign::{Signed, Statement};

use crate::parts::{self, CLUSTER, UNIX_MS, key, made_of, member, name, public, seats};
use crate::sample::{Samples, every};
use crate::{notify, reports, sites, tribunal};

fn acts() -> [(&'static str, Act); 31] {
    every!(Act:
        Apply { base: 1, site: Box::new(sites::site()), text: "[service.http]\nport = 8080\n".into() };
        Rollback { base: 300, to: 2 };
        Move { endpoint: name("www"), to: NodeId(300) };
        Drain { node: NodeId(300), drained: true };
        Admit(Box::new(member()));
        Readmit { old: NodeId(300), member: Box::new(parts::proving()) };
        SetRole { node: NodeId(300), role: Role::Witness };
        Remove(NodeId(300));
        Isolate { node: NodeId(300), reason: "it mines coins".into() };
        AcceptHostKey { node: NodeId(300), key: HostKey([8; 32]) };
        TryNotices;
        SetOperator { key: public(97), name: name("bob"), role: OperatorRole::Caretaker };
        DismissOperator(public(97));
        Invite { ticket: public(96), name: name("c"), role: Role::Witness, until_unix_ms: UNIX_MS };
        Recover(Box::new(recovery()));
        Drill { endpoint: name("www"), step: Drill::There(NodeId(300)) };
        ReplaceCopy { database: name("main"), node: NodeId(300) };
        ForcePrimary { database: name("main"), node: NodeId(300) };
        RunBackup { backup: name("main"), prove: true };
        TryFirewall(Some(crate::hosts::trial()));
        AcceptFiles { node: NodeId(300), updates: crate::hosts::seen().updates };
        ExpectFiles(vec![[7; 32]]);
        AnnounceChanges { node: NodeId(300), until_unix_ms: UNIX_MS };
        Away(Some(UNIX_MS));
        Files { name: name("up"), order: stead_proto::features::files::brake::FilesOrder::Reject };
        Sync { from: NodeId(300), fingerprint: [7; 32], on: [].into() };
        EndQuarantine(NodeId(300));
        ForceMove { endpoint: name("www"), to: NodeId(300) };
        SyncKept { release: 70_000, on: [NodeId(300)].into() };
        Rehearse;
        WaitForPrimary(name("main"));
    )
}

fn drills() -> [(&'static str, Drill); 4] {
    every!(Drill: There(NodeId(300)); Back(NodeId(1)); Over("visitors waited 20 ms".into()); Price(300);)
}

fn recovery() -> Recovery {
    Recovery {
        heir: NodeId(1),
        lost: [NodeId(2), NodeId(300)].into(),
        last: (251, 70_001),
        digest: [0xd1; 32],
        term: 252,
    }
}

pub(crate) fn recovered() -> Recovered {
    Recovered { index: 70_002, order: signed_order(), lost: vec![member()], followers: [NodeId(3)].into() }
}

/// The log summary of a survivor that does not know whether its last command is committed.
pub(crate) fn remains() -> LogSummary {
    let digests = vec![(70_000, [0xd1; 32]), (70_001, [0xd2; 32])];
    LogSummary { node: NodeId(1), term: 251, last: (250, 70_003), digests }
}

fn order(act: Act) -> Order {
    Order { serial: 1_794_528_000_000_001, act }
}

fn signed(act: Act) -> Signed<Order> {
    key(99).sign(CLUSTER, &order(act)).unwrap()
}

/// A short order.
pub(crate) fn signed_order() -> Signed<Order> {
    signed(Act::Remove(NodeId(300)))
}

fn matters() -> [(&'static str, IncidentKind); 47] {
    every!(IncidentKind:
        Move(name("www"));
        Vacant(name("www"));
        NodeLost(NodeId(300));
        ServiceDown(NodeId(300), name("http"));
        NodeUnwell(NodeId(300));
        Voters;
        OrderRefused(public(98));
        Roster;
        OutboundFlood(NodeId(300));
        InboundFlood(NodeId(300));
        SensorBlind(NodeId(300));
        Isolated(NodeId(300));
        HostKey(NodeId(300));
        Demoted(NodeId(300));
        Neglect(NodeId(300));
        Trial;
        LockedOut(NodeId(300));
        Recovery;
        Drill(name("www"));
        Diverged(NodeId(300));
        Copied(NodeId(300));
        RoutingFailed(name("www"));
        Certificate(NodeId(2), name("www"));
        ForwardingFailed(NodeId(2));
        Database(name("main"));
        DatabaseDown(name("main"));
        Backup(name("main"));
        Files(name("uploads"));
        Firewall(NodeId(300));
        Integrity(NodeId(300));
        Access(NodeId(300));
        LoginFails(NodeId(300));
        OpenPorts(NodeId(300));
        Rebuild(NodeId(300));
        Locked(NodeId(300));
        Configuration(name("web"));
        ErrorPage(name("www"));
        Pages(name("www"));
        Standby(NodeId(300), name("www"));
        Release(NodeId(300));
        Quarantined(NodeId(300));
        OlderRelease(NodeId(300));
        Rehearsal(NodeId(300));
        Standstill(name("up"));
        FilesLost(name("up"));
        LateCopy(name("main"));
        CronSkipped;
    )
}

fn grounds() -> [(&'static str, PlanReason); 3] {
    every!(PlanReason:
        First;
        Refresh;
        Witnessed { reports: reports::signed(), because: "its holder was lost".into(), cause: None };
    )
}

fn plan(ground: PlanReason) -> Command {
    Command::Plan { endpoint: name("www"), parent: 251, seats: seats(), ground, unix_ms: UNIX_MS }
}

fn note(matter: IncidentKind) -> Command {
    Command::Note { matter, text: "nobody reaches it".into(), closes: true, unix_ms: UNIX_MS, remark: None }
}

fn commands() -> [(&'static str, Command); 24] {
    let [_, _, _, (_, change), ..] = parts::changes();
    every!(Command:
        Order(signed_order());
        Plan {
            endpoint: name("www"),
            parent: 0,
            seats: seats(),
            ground: PlanReason::First,
            unix_ms: UNIX_MS,
        };
        Voters {
            change,
            reports: reports::signed(),
            reason: "lost for 10 min".into(),
            unix_ms: UNIX_MS,
            cause: None,
        };
        Note {
            matter: IncidentKind::Voters,
            text: "two voters".into(),
            closes: false,
            unix_ms: UNIX_MS,
            remark: None,
        };
        Probe;
        Isolate { certificate: tribunal::certificate(), unix_ms: UNIX_MS };
        Fence { node: NodeId(300), reports: reports::signed(), unix_ms: UNIX_MS };
        Fenced { node: NodeId(300), report: reports::signed().remove(0), unix_ms: UNIX_MS };
        EndProbation { node: NodeId(300), reports: reports::signed(), unix_ms: UNIX_MS };
        HostKey { node: NodeId(300), key: HostKey([8; 32]), reports: reports::signed() };
        Delivered(notify::signed_delivery());
        Lapse { ticket: public(96), reports: reports::signed() };
        Raise(vec![parts::signed_readiness()]);
        Address { node: NodeId(300), address: [192, 0, 2, 10].into(), reports: reports::signed() };
        Database { database: name("main"), by: NodeId(300), reports: reports::signed(), unix_ms: UNIX_MS };
        Baseline(reports::signed().remove(0));
        EndAbsence { reports: Vec::new(), unix_ms: UNIX_MS };
        Rebuild { old: NodeId(300), reports: Vec::new(), unix_ms: UNIX_MS };
        Rollout { name: name("web"), reports: Vec::new() };
        Sync { reports: Vec::new() };
        Quarantine { certificate: tribunal::certificate(), unix_ms: UNIX_MS };
        Follow { report: reports::signed().remove(0), unix_ms: UNIX_MS };
        BeginSilence { reports: Vec::new(), unix_ms: UNIX_MS };
        LateCopy { database: name("main"), reports: Vec::new(), unix_ms: UNIX_MS };
    )
}

fn refusals() -> [(&'static str, Refusal); 10] {
    every!(Refusal:
        Unreadable;
        Signature;
        UnknownOperator;
        Role { name: name("bob"), has: "viewer".into(), needed: "admin".into() };
        Replayed;
        Stale { base: 1, newest: 300 };
        Site(vec!["endpoint.www.lease: 5 ms".into(), "service.db: twice".into()]);
        Unknown("node #7".into());
        Forbidden("it is the only voter".into());
        Because(Reason::NoSuchNode { node: NodeId(300) });
    )
}

pub(crate) fn refusal() -> Refusal {
    Refusal::Stale { base: 1, newest: 300 }
}

fn outcomes() -> [(&'static str, Outcome); 3] {
    every!(Outcome: Done; Site(300); Refused(refusal());)
}

fn incident(id: u64, matter: IncidentKind) -> Incident {
    let line = |text: &str| Line { unix_ms: UNIX_MS, text: text.into(), remark: None };
    Incident {
        id,
        matter,
        opened_unix_ms: UNIX_MS,
        closed_unix_ms: id.is_multiple_of(2).then_some(UNIX_MS + 1),
        lines: vec![line("lost"), line("back")],
        lines_dropped: 251,
    }
}

/// One incident for each matter of the first format. Every second one is closed.
pub(crate) fn incidents() -> Incidents {
    let all =
        (250_u64..).zip(matters().into_iter().take(19)).map(|(id, (_, matter))| (id, incident(id, matter)));
    made_of(&all.collect::<std::collections::BTreeMap<_, _>>())
}

pub(crate) fn add(samples: &mut Samples) {
    let limit = COMMAND_FRAME_BYTES_MAX;
    samples.add_all("order::Act", acts(), Order::BYTES_MAX);
    samples.add(
        "order::Act::Drain undone",
        Act::Drain { node: NodeId(300), drained: false },
        Order::BYTES_MAX,
    );
    for (word, act) in acts() {
        samples.add(&format!("order::Order::{word}"), order(act.clone()), Order::BYTES_MAX);
        samples.add(&format!("sign::Signed<Order>::{word}"), signed(act), limit);
    }
    samples.add_all("order::Drill", drills(), Order::BYTES_MAX);
    samples.add("recovery::Recovery", recovery(), Order::BYTES_MAX);
    samples.add("recovery::Recovered", recovered(), SNAPSHOT_BYTES_MAX);
    samples.add_all("command::Command", commands(), limit);
    for (word, act) in acts() {
        samples.add(&format!("command::Command::Order {word}"), Command::Order(signed(act)), limit);
    }
    for (word, ground) in grounds() {
        samples.add(&format!("command::Command::Plan {word}"), plan(ground), limit);
    }
    for (word, change) in parts::changes() {
        let reports = reports::signed();
        let voters =
            Command::Voters { change, reports, reason: String::new(), unix_ms: UNIX_MS, cause: None };
        samples.add(&format!("command::Command::Voters {word}"), voters, limit);
    }
    for (word, matter) in matters() {
        samples.add(&format!("command::Command::Note {word}"), note(matter), limit);
    }
    samples.add_all("command::Ground", grounds(), limit);
    samples.add_all("command::Outcome", outcomes(), limit);
    samples.add_all("command::Refusal", refusals(), limit);
    samples.add_all("incident::Matter", matters(), limit);
    for (id, (word, matter)) in (250..).zip(matters()) {
        samples.add(&format!("incident::Incident::{word}"), incident(id, matter), SNAPSHOT_BYTES_MAX);
    }
    let line = Line { unix_ms: UNIX_MS, text: "lost".into(), remark: None };
    samples.add("incident::Line", line, SNAPSHOT_BYTES_MAX);
    samples.add("incident::Incidents", incidents(), SNAPSHOT_BYTES_MAX);
}
