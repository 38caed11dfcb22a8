//! Samples of accusations and isolation certificates.

use stead_proto::admin::CaseSeen;
use stead_proto::id::NodeId;
use stead_proto::isolation::{Accusation, Certificate, EvidenceKind, Place, Probe, Sanction, Subject};
use stead_proto::limits::{ADMIN_FRAME_BYTES_MAX, COMMAND_FRAME_BYTES_MAX, LEASE_FRAME_BYTES_MAX};
use stead_proto::mesh::StoredIsolation;
use stead_proto::sign::{Signed, Statement};
use stead_proto::state::{Authority, Isolation};

use crate::parts::{CLUSTER, UNIX_MS, key, name, public};
use crate::reports;
use crate::sample::{Samples, every};

const SUBJECT: NodeId = NodeId(300);

fn subject() -> Subject {
    Subject { node: SUBJECT, key: public(1) }
}

fn sanctions() -> [(&'static str, Sanction); 2] {
    every!(Sanction: Demote; Isolate;)
}

fn probes() -> [(&'static str, Probe); 4] {
    every!(Probe: HostKey; Ports; Content; Certificate;)
}

fn grounds() -> [(&'static str, EvidenceKind); 9] {
    every!(EvidenceKind:
        Contradiction { one: [0x0a; 32], other: [0x0b; 32] };
        Confession { report: [0x0c; 32] };
        AtHome;
        Probed(Probe::Content);
        Flooded { per_second: 70_000 };
        Silence;
        Withholding;
        AccessChanged;
        FilesChanged;
    )
}

fn accusation(by: u64) -> Accusation {
    Accusation {
        subject: subject(),
        sanction: Sanction::Isolate,
        electorate: 251,
        by: NodeId(by),
        grounds: grounds().into_iter().take(7).map(|(_, ground)| ground).collect(),
        unix_ms: UNIX_MS,
        heard: Some(Place { incarnation: 3, sequence: 70_000 }),
    }
}

pub(crate) fn signed() -> Signed<Accusation> {
    signed_by(2)
}

fn signed_by(by: u8) -> Signed<Accusation> {
    key(by).sign(CLUSTER, &accusation(by.into())).unwrap()
}

pub(crate) fn certificate() -> Certificate {
    Certificate::of(vec![signed_by(2), signed_by(3)])
}

fn authorities() -> [(&'static str, Authority); 2] {
    every!(Authority:
        Peers(certificate());
        Operator { name: name("ann"), reason: "it mines coins".into() };
    )
}

pub(crate) fn isolation() -> Isolation {
    let [(_, by), _] = authorities();
    Isolation { index: 251, unix_ms: UNIX_MS, by }
}

fn conviction() -> StoredIsolation {
    StoredIsolation { certificate: certificate(), evidence: reports::signed() }
}

pub(crate) fn case() -> CaseSeen {
    CaseSeen {
        subject: SUBJECT,
        open_ms: 251,
        demoted: true,
        testimonies: vec![accusation(2), accusation(3)],
    }
}

pub(crate) fn add(samples: &mut Samples) {
    let limit = Accusation::BYTES_MAX;
    samples.add("tribunal::testimony::Subject", subject(), limit);
    samples.add_all("tribunal::testimony::Sanction", sanctions(), limit);
    samples.add_all("tribunal::testimony::Probe", probes(), limit);
    samples.add_all("tribunal::testimony::Ground", grounds(), limit);
    samples.add("tribunal::testimony::Place", Place { incarnation: 3, sequence: 70_000 }, limit);
    samples.add("tribunal::testimony::Testimony", accusation(2), limit);
    samples.add("sign::Signed<Testimony>", signed(), LEASE_FRAME_BYTES_MAX);
    samples.add_all("state::isolations::Authority", authorities(), COMMAND_FRAME_BYTES_MAX);
    samples.add("state::isolations::Isolation", isolation(), COMMAND_FRAME_BYTES_MAX);
    samples.add("mesh::judging::Conviction", conviction(), COMMAND_FRAME_BYTES_MAX);
    samples.add("admin::CaseSeen", case(), ADMIN_FRAME_BYTES_MAX);
    samples.add("tribunal::certificate::Certificate", certificate(), COMMAND_FRAME_BYTES_MAX);
}
