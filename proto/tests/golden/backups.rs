//! Samples of backups: their settings, requests and reports.

use stead_proto::features::backup::offsite::OffsiteSpec;
use stead_proto::features::backup::spec::{BackupSpec, Keep, Proof};
use stead_proto::features::backup::{
    BackupRequest, BackupSeen, BackupStep, Fetch, Ledger, OtherProof, Snapshot,
};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::site::Site;
use stead_proto::state::State;

use crate::parts::{CLUSTER, UNIX_MS, genesis, name};
use crate::reports;
use crate::sample::{Samples, every};

pub(crate) fn snapshot() -> Snapshot {
    Snapshot { id: "4f2a91c0".into(), unix_ms: UNIX_MS, bytes: 70_001, from: "b".into() }
}

pub(crate) fn seen() -> BackupSeen {
    BackupSeen {
        step: BackupStep::Dumping,
        step_bytes: 70_000,
        newest: Some(snapshot()),
        snapshots: 300,
        proven_unix_ms: Some(UNIX_MS),
        answered: 251,
        problem: Some("is late".into()),
        is_lasting: true,
        restorable_unix_ms: None,
        proven_of: [].into(),
    }
}

fn offsite(samples: &mut Samples) {
    let spec = OffsiteSpec {
        location: "/l".into(),
        by: name("w"),
        password_file: "/p".into(),
        credentials_file: Some("/c".into()),
    };
    let proof = OtherProof { node: NodeId(300), unix_ms: UNIX_MS, failure: Some("f".into()) };
    samples.add("backup::OffsiteSpec", spec.clone(), LIMIT);
    samples.add("site::Site::offsite", Site { offsite: Some(spec.into()), ..Site::default() }, LIMIT);
    samples.add("backup::OtherProof", proof.clone(), LIMIT);
    samples.add("backup::Ledger::others", Ledger { others: vec![proof], ..Ledger::default() }, LIMIT);
    let ledger = Ledger { set_aside_failure: Some("f".into()), ..Ledger::default() };
    samples.add("backup::Ledger::set_aside_failure", ledger, LIMIT);
    samples.add(
        "backup::BackupSeen::proven_of",
        BackupSeen { proven_of: [(NodeId(300), UNIX_MS)].into(), ..seen() },
        LIMIT,
    );
}

pub(crate) fn add(samples: &mut Samples) {
    offsite(samples);
    let keep = Keep { within_ms: 1_209_600_000, daily: 60, monthly: 12 };
    let proof = Proof {
        on: vec![name("a")],
        at_minute: 240,
        database: "shop".into(),
        query: Some("select 2".into()),
        least: 2,
    };
    let spec = BackupSpec {
        of: name("main"),
        servers: vec![name("b"), name("a")],
        locations: vec!["/mnt".into()],
        every_ms: 3_600_000,
        keep,
        directory: "/d".into(),
        password_file: "/p".into(),
        credentials_file: Some("/c".into()),
        proof: proof.clone(),
        point_in_time_ms: 0,
    };
    let request = BackupRequest { index: 251, prove: true };
    let ledger =
        Ledger { run_unix_ms: UNIX_MS, failures: 2, dump_failure: Some("f".into()), ..Ledger::default() };
    let steps = every!(BackupStep: Idle; Dumping; Copying; Checking; Restoring; Pruning;);
    samples.add_all("backup::BackupStep", steps, LIMIT);
    samples.add("backup::Keep", keep, LIMIT);
    samples.add("backup::Proof", proof, LIMIT);
    samples.add("backup::BackupSpec", spec.clone(), LIMIT);
    samples.add("backup::BackupRequest", request, LIMIT);
    samples.add("backup::BackupSeen", seen(), LIMIT);
    let restorable = BackupSeen { restorable_unix_ms: Some([UNIX_MS, UNIX_MS + 1]), ..seen() };
    samples.add("backup::BackupSeen::restorable_unix_ms", restorable, LIMIT);
    samples.add(
        "backup::BackupSpec::point_in_time_ms",
        BackupSpec { point_in_time_ms: 70_001, ..spec.clone() },
        LIMIT,
    );
    let at = stead_proto::features::database::Position { timeline: 3, lsn: 70_001 };
    samples.add_all("backup::Fetch", every!(Fetch: Dump; Base; Log(at);), LIMIT);
    samples.add("backup::Snapshot", snapshot(), LIMIT);
    samples.add("backup::Ledger", ledger.clone(), LIMIT);
    samples.add("backup::Ledger::locations", Ledger { locations: vec!["/mnt".into()], ..ledger }, LIMIT);
    samples.add(
        "site::Site::backups",
        Site { backups: [(name("b"), spec)].into(), ..Site::default() },
        LIMIT,
    );
    let state = State { backups: [(name("b"), request)].into(), ..State::begin(CLUSTER, &genesis()) };
    samples.add("state::State::backups", state, LIMIT);
    samples.add(
        "report::Report::backups",
        Report { backups: [(name("b"), seen())].into(), ..reports::full() },
        LIMIT,
    );
}
