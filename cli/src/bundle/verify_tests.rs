//! Verification of a valid bundle and of tampered ones.

use super::*;
use crate::bundle::BundleMember;
use serde_json::Value;
use stead_proto::flood::monitor::{Flood, ThrottleState, TrafficSeen};
use stead_proto::id::NodeId;
use stead_proto::isolation::{
    Accusation, Certificate, EvidenceKind as Found, Place, Probe, Sanction, Subject,
};
use stead_proto::report::link;
use stead_proto::sign::{SecretKey, Signed};
use stead_proto::state::{Authority, Isolation, State};
use zeroize::Zeroizing;

const BAD: u64 = 2;

fn key(node: u64) -> SecretKey {
    SecretKey::from_seed(&Zeroizing::new([u8::try_from(node).unwrap(); 32]))
}

fn genesis() -> Genesis {
    let mut answers = crate::sample::healthy();
    let state = crate::sample::status(&mut answers, 1).state.clone();
    let mut members: Vec<_> = state.members.into_values().collect();
    members.iter_mut().for_each(|member| member.key = key(member.id.0).public());
    Genesis { nonce: [3; 16], members, operators: state.operators, site: state.site }
}

fn report() -> Report {
    let flood = Flood { worst: Level::Convict, peak: 1_030, sent: 4_000, escaped: 21, ..Flood::default() };
    let traffic =
        TrafficSeen { posture: ThrottleState::Throttled, flood: Some(flood), ..TrafficSeen::default() };
    let mut answers = crate::sample::healthy();
    let report = crate::sample::status(&mut answers, BAD).own.clone();
    Report { from: NodeId(BAD), traffic, ..report }
}

struct Fixture {
    state: State,
    genesis: Vec<u8>,
    self_report: Signed<Report>,
}

fn fixture(change: impl Fn(&mut Accusation)) -> Fixture {
    let genesis = genesis();
    let cluster = genesis.cluster().unwrap();
    let mut state = State::begin(cluster, &genesis);
    let self_report = key(BAD).sign(cluster, &report()).unwrap();
    let accusation = |by: u64| {
        let mut accusation = Accusation {
            subject: Subject { node: NodeId(BAD), key: key(BAD).public() },
            sanction: Sanction::Isolate,
            electorate: 0,
            by: NodeId(by),
            grounds: vec![Found::Confession { report: link(&self_report) }, Found::AtHome],
            unix_ms: 1_800_000_000_000 + by,
            heard: Some(Place { incarnation: 2, sequence: 40 + by * 1_000 }),
        };
        change(&mut accusation);
        key(by).sign(cluster, &accusation).unwrap()
    };
    let by = Authority::Peers(Certificate::of(vec![accusation(1), accusation(3)]));
    state.isolations.insert(NodeId(BAD), Isolation { index: 9, unix_ms: 0, by });
    Fixture { state, genesis: codec::encode(&genesis, 1 << 20).unwrap(), self_report }
}

fn bundle(change: impl Fn(&mut Accusation)) -> Bundle {
    let Fixture { state, genesis, self_report } = fixture(change);
    Bundle::of(&state, &genesis, NodeId(BAD), &[self_report.clone(), self_report]).unwrap()
}

fn text(bundle: &Bundle) -> Vec<u8> {
    serde_json::to_vec(bundle).unwrap()
}

fn refused(change: impl Fn(&mut Bundle)) -> String {
    let mut bundle = bundle(|_| ());
    change(&mut bundle);
    verify(&text(&bundle), None).unwrap_err()
}

#[test]
fn both_verifiers_accept_an_exported_bundle() {
    let fixture = fixture(|_| ());
    let bundle = Bundle::of(&fixture.state, &fixture.genesis, NodeId(BAD), &[fixture.self_report]).unwrap();
    let verdict = verify(&text(&bundle), Some(&fixture.genesis)).unwrap();
    assert_eq!((verdict.subject.as_str(), verdict.needed, verdict.missing), ("b", 2, 0));
    assert_eq!(verdict.witnesses.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a", "w"]);
    insta::assert_snapshot!(verdict.reports[0], @"report 4.77: ; peak 1030 SYNs/s, 4000 in total, 21 left the host");
    assert_eq!((verdict.unanchored.len(), verdict.cluster), (0, fixture.state.cluster.to_string()));
    let Authority::Peers(certificate) = &fixture.state.isolations[&NodeId(BAD)].by else {
        panic!("not isolated by peers")
    };
    let mut before = fixture.state.clone();
    before.isolations.clear();
    assert!(before.check_certificate(certificate).is_ok());
}

#[test]
fn one_flipped_bit_of_anything_signed_is_refused() {
    let good = bundle(|_| ());
    let sealed = good.testimonies.iter().chain(&good.reports);
    let lengths: Vec<usize> =
        sealed.flat_map(|one| [one.key.len(), one.statement.len(), one.signature.len()]).collect();
    let mut tried = 0;
    for (field, digits) in lengths.into_iter().enumerate() {
        for bit in 0..digits * 4 {
            let mut tampered = good.clone();
            let mut all: Vec<&mut String> = tampered
                .testimonies
                .iter_mut()
                .chain(&mut tampered.reports)
                .flat_map(|one| [&mut one.key, &mut one.statement, &mut one.signature])
                .collect();
            let mut bytes = unhex(all[field]).unwrap();
            bytes[bit / 8] ^= 1 << (bit % 8);
            *all[field] = crate::bundle::hex(&bytes);
            assert!(verify(&text(&tampered), None).is_err(), "field {field}, bit {bit}");
            tried += 1;
        }
    }
    assert!(tried > 4_000, "{tried} bits");
}

#[test]
fn one_flipped_bit_of_the_genesis_is_another_mesh() {
    let good = bundle(|_| ());
    for bit in 8..good.genesis.len() * 4 {
        let mut tampered = good.clone();
        let mut bytes = unhex(&tampered.genesis).unwrap();
        bytes[bit / 8] ^= 1 << (bit % 8);
        tampered.genesis = crate::bundle::hex(&bytes);
        assert!(verify(&text(&tampered), None).is_err(), "bit {bit}");
    }
}

#[test]
fn no_flipped_byte_anywhere_makes_another_verdict() {
    let good = bundle(|_| ());
    let (whole, verdict) = (text(&good), verify(&text(&good), None).unwrap());
    for place in 0..whole.len() {
        for flip in [1, 2, 16, 32] {
            let mut tampered = whole.clone();
            tampered[place] ^= flip;
            if let Ok(other) = verify(&tampered, None) {
                // Names are only labels: nothing but the genesis authenticates them.
                let same = (other.cluster, other.needed, other.reports)
                    == (verdict.cluster.clone(), verdict.needed, verdict.reports.clone());
                assert!(same, "byte {place} ^ {flip}");
            }
        }
    }
}

#[test]
fn too_few_mismatched_or_weak_accusations_are_rejected() {
    insta::assert_snapshot!(refused(|bundle| drop(bundle.testimonies.pop())), @"too few accusers: 1 of the required 2");
    insta::assert_snapshot!(refused(|bundle| bundle.testimonies.clear()), @"the bundle contains no accusation");
    insta::assert_snapshot!(refused(|bundle| bundle.testimonies[1] = bundle.testimonies[0].clone()), @"a node signed twice, or accuses itself");
    insta::assert_snapshot!(refused(|bundle| bundle.subject = 3), @"the accusations do not ask to isolate the node that the bundle names");
    insta::assert_snapshot!(refused(|bundle| bundle.members[2].judges = false), @"node #3 is not a voter, or signed with a different key");
    let with = |change: fn(&mut Accusation)| verify(&text(&bundle(change)), None).unwrap_err();
    insta::assert_snapshot!(with(|t| if t.by.0 == 3 {
            t.unix_ms += 60_001
        }), @"the accusations are more than a minute apart");
    insta::assert_snapshot!(with(|t| if t.by.0 == 3 {
            t.electorate = 8
        }), @"the accusations differ in node, key, electorate or sanction");
    insta::assert_snapshot!(with(|t| t.sanction = Sanction::Demote), @"the accusations do not ask to isolate the node that the bundle names");
    insta::assert_snapshot!(with(|t| t.grounds = vec![Found::AtHome, Found::Silence]), @"the evidence of node #1 is not sufficient for isolation");
    insta::assert_snapshot!(with(|t| t.grounds = vec![Found::Probed(Probe::Ports); 2]), @"the evidence of node #1 is not sufficient for isolation");
    let seen = |t: &mut Accusation| {
        let probes = [Probe::HostKey, Probe::Content, Probe::Certificate].map(Found::Probed);
        t.grounds = [&probes[..], &[Found::Silence]].concat();
    };
    insta::assert_snapshot!(with(seen), @"the evidence of node #1 is not sufficient for isolation");
}

#[test]
fn both_verifiers_agree_on_every_combination_of_evidence() {
    let all = [
        Found::Confession { report: [1; 32] },
        Found::AtHome,
        Found::Probed(Probe::HostKey),
        Found::Probed(Probe::Certificate),
        Found::Flooded { per_second: 900 },
        Found::Silence,
        Found::Withholding,
        Found::Contradiction { one: [1; 32], other: [2; 32] },
    ];
    let mut enough = 0;
    for set in 0_u32..1 << all.len() {
        let chosen = all.iter().enumerate().filter(|(place, _)| set >> place & 1 == 1);
        let grounds: Vec<Found> = chosen.map(|(_, ground)| *ground).collect();
        let accusation = Accusation {
            subject: Subject { node: NodeId(BAD), key: key(BAD).public() },
            sanction: Sanction::Isolate,
            electorate: 0,
            by: NodeId(1),
            grounds: grounds.clone(),
            unix_ms: 0,
            heard: None,
        };
        let said = reader::accusation(&codec::encode(&accusation, 1_000).unwrap()).unwrap();
        assert_eq!(suffices(&said.grounds), accusation.suffices(), "{grounds:?}");
        enough += usize::from(accusation.suffices());
    }
    assert_eq!(enough, 128 + 62, "equivocation with anything; self-report with anything but a flood");
}

#[test]
fn added_voters_raise_the_quorum_and_omitted_voters_are_reported() {
    let extra = |id: u64| BundleMember {
        id,
        name: format!("x{id}"),
        key: key(id).public().to_string(),
        judges: true,
    };
    insta::assert_snapshot!(refused(|bundle| bundle.members.push(extra(9))), @"too few accusers: 2 of the required 3");
    // The genesis reveals a voter that was omitted from the roster.
    let mut bundle = bundle(|_| ());
    bundle.members.retain(|member| member.id != 3);
    bundle.testimonies.pop();
    bundle.members[1].judges = false;
    let verdict = verify(&text(&bundle), None).unwrap();
    assert_eq!((verdict.needed, verdict.absent), (1, vec!["b".to_string(), "w".to_string()]));
}

#[test]
fn a_missing_self_report_is_counted_and_an_uncited_one_is_rejected() {
    let mut bundle = bundle(|_| ());
    let self_report = bundle.reports.pop().unwrap();
    assert_eq!(verify(&text(&bundle), None).unwrap().missing, 1);
    bundle.reports = vec![self_report.clone(), self_report];
    assert!(verify(&text(&bundle), None).is_ok(), "duplicates are ignored");
    let mut other = fixture(|_| ());
    let calm = Report { traffic: TrafficSeen::default(), ..report() };
    other.self_report = key(BAD).sign(other.state.cluster, &calm).unwrap();
    let calm = Bundle::of(&other.state, &other.genesis, NodeId(BAD), &[other.self_report]).unwrap();
    insta::assert_snapshot!(verify(&text(&calm), None).unwrap_err(), @"a report is not cited by any accusation");
}

#[test]
fn other_meshes_versions_sizes_and_shapes_are_refused() {
    let good = bundle(|_| ());
    let own = codec::encode(&Genesis { nonce: [9; 16], ..genesis() }, 1 << 20).unwrap();
    insta::assert_snapshot!(verify(&text(&good), Some(&own)).unwrap_err(), @"the bundle is from another mesh: its genesis differs from yours");
    insta::assert_snapshot!(refused(|bundle| bundle.stead_evidence = 2), @"the bundle has version 2, but this release reads version 1: use the release that exported it");
    insta::assert_snapshot!(verify(&vec![b' '; BYTES_MAX + 1], None).unwrap_err(), @"the file is too large for an evidence bundle: 4194305 bytes; the limit is 4194304");
    let whole = text(&good);
    for length in (0..whole.len()).step_by(37) {
        let why = verify(&whole[..length], None).unwrap_err();
        insta::allow_duplicates! { insta::assert_snapshot!(why.split(':').next().unwrap(), @"the file is not an evidence bundle") }
    }
    let mut more: Value = serde_json::from_slice(&whole).unwrap();
    more["note"] = "trust me".into();
    insta::assert_snapshot!(verify(&serde_json::to_vec(&more).unwrap(), None).unwrap_err(), @"the file is not an evidence bundle: unknown field `note`, expected one of `stead_evidence`, `genesis`, `subject`, `members`, `testimonies`, `reports` at line 1 column 1223");
}

/// Verifies a bundle whose accusers cite these two reports as an equivocation.
fn contradicting(one: &Report, other: &Report) -> Result<Vec<String>, String> {
    let cluster = genesis().cluster().unwrap();
    let both = [one, other].map(|report| key(BAD).sign(cluster, report).unwrap());
    let ground = Found::Contradiction { one: link(&both[0]), other: link(&both[1]) };
    let fixture = fixture(|accusation| accusation.grounds = vec![ground]);
    let bundle = Bundle::of(&fixture.state, &fixture.genesis, NodeId(BAD), &both).unwrap();
    verify(&text(&bundle), Some(&fixture.genesis)).map(|verdict| verdict.reports)
}

#[test]
fn equivocation_requires_two_reports_that_cannot_share_a_chain() {
    let one = Report { sequence: 40, ..report() };
    let twice = contradicting(&one, &Report { unix_ms: one.unix_ms + 1, ..one.clone() }).unwrap();
    insta::assert_snapshot!(twice.join("\n"), @"two different versions of report 4.40");
    let next = Report { sequence: 41, previous: [7; 32], ..one.clone() };
    insta::assert_snapshot!(contradicting(&next, &one).unwrap()[0], @"report 4.40, and report 4.41 with a different predecessor");

    let previous = link(&key(BAD).sign(genesis().cluster().unwrap(), &one).unwrap());
    let honest = Report { sequence: 41, previous, ..one.clone() };
    for other in [
        honest,
        Report { sequence: 42, ..one.clone() },
        Report { incarnation: 99, ..one.clone() },
        one.clone(),
    ] {
        let why = contradicting(&one, &other).unwrap_err();
        insta::allow_duplicates! { insta::assert_snapshot!(why, @"two reports cited as equivocation do not contradict each other") }
    }
}
