//! Verifies a bundle offline. Signature checks (ring), decoding of accusations and the rules are implemented
//! independently of the mesh's own code.
//!
//! - The genesis hashes to the mesh id that all signatures cover (`proto/src/state/genesis.rs`).
//! - The accusers are a majority of the voting nodes, are distinct, and do not include the accused.
//! - All accusations name the same node, key and electorate, and lie within one minute, measured by clocks or
//!   by the accused's reports.
//! - Each accusation cites evidence signed by the accused: an equivocation, or a self-report plus any other
//!   evidence except a flood (`proto/src/isolation`).
//! - A self-report is the accused's own signed report of a flood that justifies isolation (rule P11).
//! - An equivocation is two of its signed reports that cannot both be in one honest chain (rule P4).
//!
//! **Invariant.** The file is not trusted. Its roster is compared with the genesis, and whatever the genesis
//! does not confirm is reported.

use super::reader::{self, Accusation, EvidenceItem};
use super::{BYTES_MAX, Bundle, SignedStatement, VERSION, unhex};
use ring::digest::{Context, SHA256, digest};
use ring::signature::{ED25519, UnparsedPublicKey};
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::codec;
use stead_proto::detect::Level;
use stead_proto::genesis::Genesis;
use stead_proto::limits::REPORT_FRAME_BYTES_MAX;
use stead_proto::report::Report;
use stead_proto::roster::Member;

const ACCUSATION: &str = "stead testimony v1";
const REPORT: &str = "stead report v1";
const SPREAD_MS_MAX: u64 = 60_000;
const SPREAD_REPORTS_MAX: u64 = 300;
const CLOCKS_APART_MS_MAX: u64 = 86_400_000;

/// The contents of a valid bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The mesh id, as 64 hexadecimal digits.
    pub cluster: String,
    /// The isolated node.
    pub subject: String,
    /// Each accuser with its evidence.
    pub witnesses: Vec<(String, Vec<String>)>,
    /// Summaries of the accused's own reports.
    pub reports: Vec<String>,
    /// The size of the isolation quorum.
    pub needed: usize,
    /// Accusers, or the accused, that are not in the genesis. Their keys are known only from the file.
    pub unanchored: Vec<String>,
    /// Nodes that vote in the genesis but not in the file. Unless an operator removed their vote, the real
    /// quorum is larger than `needed`.
    pub absent: Vec<String>,
    /// The number of cited reports that the file lacks.
    pub missing: usize,
}

/// Parses and verifies a bundle. `own_genesis` is the operator's trusted copy, if available.
///
/// # Errors
/// A description of the first failed check.
pub fn verify(text: &[u8], own_genesis: Option<&[u8]>) -> Result<Verdict, String> {
    if text.len() > BYTES_MAX {
        return Err(format!(
            "the file is too large for an evidence bundle: {} bytes; the limit is {BYTES_MAX}",
            text.len()
        ));
    }
    let bundle: Bundle = serde_json::from_slice(text)
        .map_err(|error| format!("the file is not an evidence bundle: {error}"))?;
    if bundle.stead_evidence != VERSION {
        let theirs = bundle.stead_evidence;
        return Err(format!(
            "the bundle has version {theirs}, but this release reads version {VERSION}: use the release \
             that exported it"
        ));
    }
    let genesis = unhex(&bundle.genesis).ok_or("the genesis is not hexadecimal")?;
    if own_genesis.is_some_and(|own| own != genesis) {
        return Err("the bundle is from another mesh: its genesis differs from yours".into());
    }
    let cluster = cluster(&genesis);
    let roster = roster(&bundle)?;
    let founded = genesis_members(&genesis)?;
    let said = accusations(&bundle, &cluster)?;
    let (subject, subject_key) = judge(&bundle, &roster, &said)?;
    let (reports, missing) = check_reports(&bundle, &cluster, subject_key, &said)?;
    let named = |id: &u64| roster.get(id).map_or_else(|| format!("#{id}"), |one| one.name.clone());
    let concerned = said.iter().map(|one| one.by).chain([subject]).collect::<BTreeSet<u64>>();
    let unanchored = concerned.iter().filter(|id| {
        let key = roster.get(*id).map(|one| one.key);
        founded.get(*id).map(|founder| founder.key) != key
    });
    let judges = |id: &u64| roster.get(id).is_some_and(|one| one.judges);
    let absent = founded.iter().filter(|(id, founder)| founder.judges && !judges(id));
    Ok(Verdict {
        cluster: super::hex(&cluster),
        subject: named(&subject),
        witnesses: said
            .iter()
            .map(|one| (named(&one.by), one.grounds.iter().map(describe).collect()))
            .collect(),
        reports,
        needed: needed(&roster),
        unanchored: unanchored.map(named).collect(),
        absent: absent.map(|(_, founder)| founder.name.clone()).collect(),
        missing,
    })
}

/// The mesh id of this genesis.
fn cluster(genesis: &[u8]) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    hash.update(b"stead genesis");
    hash.update(genesis);
    let mut cluster = [0; 32];
    cluster.copy_from_slice(hash.finish().as_ref());
    cluster
}

struct RosterEntry {
    name: String,
    key: [u8; 32],
    judges: bool,
}

fn roster(bundle: &Bundle) -> Result<BTreeMap<u64, RosterEntry>, String> {
    let mut roster = BTreeMap::new();
    for member in &bundle.members {
        let key = unhex(&member.key).and_then(|key| key.try_into().ok());
        let key = key.ok_or_else(|| format!("the key of {} is invalid", member.name))?;
        let judge = RosterEntry { name: member.name.clone(), key, judges: member.judges };
        if roster.insert(member.id, judge).is_some() {
            return Err(format!("node #{} appears twice in the roster", member.id));
        }
    }
    Ok(roster)
}

/// The members listed in the genesis.
fn genesis_members(genesis: &[u8]) -> Result<BTreeMap<u64, RosterEntry>, String> {
    let genesis = Genesis::decode(genesis).map_err(|error| format!("the genesis is invalid: {error}"))?;
    let judge = |member: &Member| RosterEntry {
        name: member.name.to_string(),
        key: member.key.0,
        judges: member.role.votes(),
    };
    Ok(genesis.members.iter().map(|member| (member.id.0, judge(member))).collect())
}

fn needed(roster: &BTreeMap<u64, RosterEntry>) -> usize {
    roster.values().filter(|one| one.judges).count() / 2 + 1
}

fn accusations(bundle: &Bundle, cluster: &[u8; 32]) -> Result<Vec<Accusation>, String> {
    let read = |(number, sealed): (usize, &SignedStatement)| {
        let accusation = number + 1;
        let (key, statement) = verify_signature(sealed, ACCUSATION, cluster).ok_or_else(|| {
            format!("accusation {accusation} is forged or altered: its signature is invalid")
        })?;
        let said =
            reader::accusation(&statement).ok_or_else(|| format!("cannot decode accusation {accusation}"))?;
        Ok((key, said))
    };
    let all: Result<Vec<_>, String> = bundle.testimonies.iter().enumerate().map(read).collect();
    let all = all?;
    let roster = roster(bundle)?;
    for (key, said) in &all {
        let judge = roster.get(&said.by).filter(|judge| judge.judges && judge.key == *key);
        judge.ok_or_else(|| format!("node #{} is not a voter, or signed with a different key", said.by))?;
    }
    Ok(all.into_iter().map(|(_, said)| said).collect())
}

/// Returns the key and statement if the signature is valid.
fn verify_signature(
    sealed: &SignedStatement,
    context: &str,
    cluster: &[u8; 32],
) -> Option<([u8; 32], Vec<u8>)> {
    let (key, statement) = (unhex(&sealed.key)?, unhex(&sealed.statement)?);
    let signature = unhex(&sealed.signature)?;
    let length = u8::try_from(context.len()).ok()?;
    let covered = [&[length], context.as_bytes(), &cluster[..], &statement].concat();
    UnparsedPublicKey::new(&ED25519, &key).verify(&covered, &signature).ok()?;
    Some((key.try_into().ok()?, statement))
}

/// Checks the isolation quorum and returns the accused's id and key.
fn judge(
    bundle: &Bundle,
    roster: &BTreeMap<u64, RosterEntry>,
    said: &[Accusation],
) -> Result<(u64, [u8; 32]), String> {
    let first = said.first().ok_or("the bundle contains no accusation")?;
    let one = |said: &Accusation| (said.subject, said.subject_key, said.electorate, said.isolates);
    if said.iter().any(|other| one(other) != one(first)) {
        return Err("the accusations differ in node, key, electorate or sanction".into());
    }
    let (subject, key) = (first.subject, first.subject_key);
    if !first.isolates || subject != bundle.subject {
        return Err("the accusations do not ask to isolate the node that the bundle names".into());
    }
    if roster.get(&subject).is_none_or(|named| named.key != key) {
        return Err("the accused node is not in the roster with that key".into());
    }
    let witnesses: BTreeSet<u64> = said.iter().map(|one| one.by).collect();
    if witnesses.len() != said.len() || witnesses.contains(&subject) {
        return Err("a node signed twice, or accuses itself".into());
    }
    let needed = needed(roster);
    if witnesses.len() < needed {
        return Err(format!("too few accusers: {} of the required {needed}", witnesses.len()));
    }
    if !are_simultaneous(said) {
        return Err("the accusations are more than a minute apart".into());
    }
    match said.iter().find(|one| !suffices(&one.grounds)) {
        Some(one) => Err(format!("the evidence of node #{} is not sufficient for isolation", one.by)),
        None => Ok((subject, key)),
    }
}

/// True if the accusers' timestamps lie within a minute, or within a day and also within a minute's worth of
/// the accused's reports.
fn are_simultaneous(said: &[Accusation]) -> bool {
    let apart = |numbers: &[u64]| match (numbers.iter().max(), numbers.iter().min()) {
        (Some(most), Some(least)) => most - least,
        _ => 0,
    };
    let clocks = apart(&said.iter().map(|one| one.unix_ms).collect::<Vec<_>>());
    let heard: Vec<(u64, u64)> = said.iter().filter_map(|one| one.heard).collect();
    let lives: BTreeSet<u64> = heard.iter().map(|(incarnation, _)| *incarnation).collect();
    let reports = apart(&heard.iter().map(|(_, number)| *number).collect::<Vec<_>>());
    let together = heard.len() == said.len() && lives.len() == 1 && reports <= SPREAD_REPORTS_MAX;
    clocks <= SPREAD_MS_MAX || (clocks <= CLOCKS_APART_MS_MAX && together)
}

/// Sufficient evidence is an equivocation, or a self-report plus any other evidence, even just that it came
/// from the node's registered address. Observations alone are never sufficient and a received flood does not
/// count, because third parties can forge both.
fn suffices(grounds: &[EvidenceItem]) -> bool {
    let self_reports = grounds.iter().filter(|item| matches!(item, EvidenceItem::Confession(_))).count();
    let floods = grounds.iter().filter(|item| matches!(item, EvidenceItem::Flooded)).count();
    let contradicts = grounds.iter().any(|item| matches!(item, EvidenceItem::Contradiction(..)));
    contradicts || (self_reports > 0 && grounds.len() > self_reports + floods)
}

/// Verifies and summarizes the cited reports, and counts those missing from the file.
fn check_reports(
    bundle: &Bundle,
    cluster: &[u8; 32],
    accused: [u8; 32],
    said: &[Accusation],
) -> Result<(Vec<String>, usize), String> {
    let mut reports = BTreeMap::new();
    for sealed in &bundle.reports {
        let (key, statement) = verify_signature(sealed, REPORT, cluster)
            .ok_or("a report is forged or altered: its signature is invalid")?;
        if key != accused {
            return Err("a report is not signed by the accused node".into());
        }
        let hash: [u8; 32] =
            digest(&SHA256, &statement).as_ref().try_into().map_err(|_| "invalid hash length")?;
        let report: Report = codec::decode(&statement, REPORT_FRAME_BYTES_MAX)
            .map_err(|error| format!("cannot decode a report: {error}"))?;
        reports.insert(hash, report);
    }
    let (mut named, mut told) = (BTreeSet::new(), BTreeSet::new());
    for item in said.iter().flat_map(|one| &one.grounds) {
        match item {
            EvidenceItem::Confession(hash) => {
                named.insert(*hash);
                told.extend(reports.get(hash).map(self_report).transpose()?);
            }
            EvidenceItem::Contradiction(one, other) => {
                named.extend([*one, *other]);
                if let (Some(first), Some(second)) = (reports.get(one), reports.get(other)) {
                    told.insert(equivocation((*one, first), (*other, second))?);
                }
            }
            EvidenceItem::AtHome
            | EvidenceItem::Probed(_)
            | EvidenceItem::Flooded
            | EvidenceItem::Silence
            | EvidenceItem::AccessChanged
            | EvidenceItem::FilesChanged
            | EvidenceItem::Withholding => {}
        }
    }
    if reports.keys().any(|hash| !named.contains(hash)) {
        return Err("a report is not cited by any accusation".into());
    }
    Ok((told.into_iter().collect(), named.len() - reports.len()))
}

/// Describes why two reports cannot both be in one honest chain.
fn equivocation(one: ([u8; 32], &Report), other: ([u8; 32], &Report)) -> Result<String, String> {
    let ((_, first), (_, second)) = (one, other);
    let place = |report: &Report| format!("{}.{}", report.incarnation, report.sequence);
    if first.incarnation == second.incarnation && first.sequence == second.sequence && one.0 != other.0 {
        return Ok(format!("two different versions of report {}", place(first)));
    }
    for ((hash, before), (_, after)) in [(one, other), (other, one)] {
        let next =
            before.incarnation == after.incarnation && after.sequence.checked_sub(1) == Some(before.sequence);
        if next && after.previous != hash {
            return Ok(format!(
                "report {}, and report {} with a different predecessor",
                place(before),
                place(after)
            ));
        }
    }
    Err("two reports cited as equivocation do not contradict each other".into())
}

/// Summarizes the flood in a self-report.
fn self_report(report: &Report) -> Result<String, String> {
    let flood = report.traffic.flood.as_ref();
    let flood = flood.filter(|flood| flood.worst == Level::Convict && flood.ended_unix_ms.is_none());
    let flood = flood.ok_or("a cited report shows no flood that justifies isolation")?;
    let detectors: Vec<&str> = flood.detectors.iter().map(|detector| detector.finds()).collect();
    let targets: Vec<String> = flood.targets.iter().map(ToString::to_string).collect();
    Ok(format!(
        "report {}.{}: {}; peak {} SYNs/s, {} in total, {} left the host{}",
        report.incarnation,
        report.sequence,
        detectors.join("; "),
        flood.peak,
        flood.sent,
        flood.escaped,
        if targets.is_empty() { String::new() } else { format!(", to {}", targets.join(", ")) }
    ))
}

fn describe(item: &EvidenceItem) -> String {
    match item {
        EvidenceItem::Contradiction(one, other) => {
            let [one, other] = [one, other].map(|hash| super::hex(&hash[..4]));
            format!("its own reports {one}… and {other}… contradict each other")
        }
        EvidenceItem::Confession(hash) => format!("its own report {}… shows a flood", super::hex(&hash[..4])),
        EvidenceItem::AtHome => "the report came from its registered address".into(),
        EvidenceItem::Probed(0) => "a changed SSH host key".into(),
        EvidenceItem::Probed(1) => "a closed port of the site".into(),
        EvidenceItem::Probed(2) => "different page content".into(),
        EvidenceItem::Probed(_) => "a TLS certificate that browsers reject".into(),
        EvidenceItem::Flooded => "a flood received from its address".into(),
        EvidenceItem::Silence => "reports missing without explanation".into(),
        EvidenceItem::AccessChanged => "a new SSH key, or a changed login program".into(),
        EvidenceItem::FilesChanged => "changed system files".into(),
        EvidenceItem::Withholding => "an endpoint that it holds but does not serve".into(),
    }
}

#[cfg(test)]
#[path = "verify_tests.rs"]
mod tests;
