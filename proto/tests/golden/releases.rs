//! The results of release 0.1.0 for each kind of command. In a mesh of version 1, every later build must
//! produce the same bytes, because nodes of both releases compare their states.
//!
//! **Invariant.** That release wrote the sample. It is never edited or regenerated.

use base64ct::{Base64, Encoding as _};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::{Outcome, Refusal};
use stead_proto::incident::Line;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use stead_proto::state::State;

use crate::codes;
use crate::sample::hex;

const APPLIED: &str = include_str!("../samples/0.1.0/applied.txt");
/// Commands in frames of version 2, which that release cannot read.
const UNREADABLE: &str = include_str!("../samples/0.1.0/unreadable.txt");

/// Codes that the sample lacks because `apply` never reaches them, each with the reason.
const UNREACHED: [(&str, &str); 21] = [
    ("NotOnProbation", "whoever ends a probation has found one before"),
    ("FenceByNobody", "most voters have to ask for a fence, and each of them could run it"),
    ("NoRecovery", "only said to the operator, see `State::recovery_in`"),
    ("AddressUnseen", "its command is one of version 2"),
    ("TiebreakerUnwanted", "its command is one of version 4"),
    ("NoSuchDatabase", "databases came later than the sample"),
    ("NoCopyThere", "databases came later than the sample"),
    ("DatabaseChangeUnjustified", "databases came later than the sample"),
    ("NoSuchBackup", "backups came later than the sample"),
    ("FirewallUntried", "firewalls came later than the sample"),
    ("BaselineOutdated", "baselines came later than the sample"),
    ("BaselineFull", "baselines came later than the sample"),
    ("AbsenceTooLong", "absences came later than the sample"),
    ("NotDue", "absences came later than the sample"),
    ("NoSuchFiles", "directories came later than the sample"),
    ("NoRelease", "releases came later than the sample"),
    ("QuarantineUnjustified", "quarantines came later than the sample"),
    ("NotQuarantined", "quarantines came later than the sample"),
    ("NoSuchRelease", "releases came later than the sample"),
    ("NoRehearsal", "releases came later than the sample"),
    ("NoLateCopy", "databases came later than the sample"),
];

/// Lines that a leader proposes in its own wording, and that other nodes store unchanged.
const PROPOSED: [&str; 126] = [
    "TooLong",
    "Vacant",
    "EndpointRemoved",
    "Demoted",
    "DemotionOver",
    "LeftIsolation",
    "LeftOrder",
    "LeftStrangersOrder",
    "LeftPlan",
    "MayLeadAgain",
    "ReachedBySome",
    "Silent",
    "Back",
    "Unhealthy",
    "HealthyAgain",
    "ServiceFails",
    "ServiceWorks",
    "ServiceRemoved",
    "NodeRemoved",
    "NodeIsolated",
    "HostKeyDiffers",
    "HostKeyAsKnown",
    "SshClosed",
    "SshOpen",
    "SshUnwatched",
    "FloodHeld",
    "FloodUnheld",
    "FloodFound",
    "FloodTarget",
    "FloodSender",
    "FloodProven",
    "FloodSuspected",
    "Flooded",
    "FloodedByMember",
    "Shielded",
    "FloodedUntil",
    "FloodOver",
    "SensorsBlind",
    "SensorTampered",
    "SensorsTampered",
    "SensorsSee",
    "Diverged",
    "Rebuilt",
    "AddressChanged",
    "Copied",
    "CopyGone",
    "ShownWrong",
    "RoutingFailed",
    "RoutingUnready",
    "RoutingWorks",
    "RoutingEnded",
    "TiebreakerDecides",
    "CertificateProblem",
    "CertificateValid",
    "CertificateUnneeded",
    "ForwarderFails",
    "ForwarderUnreachable",
    "ForwarderWorks",
    "ForwarderUnneeded",
    "DatabaseAdopted",
    "DatabaseMoved",
    "DatabaseResumed",
    "DatabaseForced",
    "DatabaseProblem",
    "DatabaseAlone",
    "DatabaseDown",
    "DatabaseSafe",
    "DatabaseRemoved",
    "DataProblem",
    "BackupWithoutServer",
    "BackupWorks",
    "BackupRemoved",
    "FilesCopied",
    "FilesRemoved",
    "FirewallFails",
    "FirewallRestored",
    "FirewallWorks",
    "FileChanged",
    "FilesAdvice",
    "FilesAccepted",
    "FilesAsBefore",
    "FilesUnwatched",
    "LoginRefused",
    "LoginWithoutShell",
    "WrongKeyAccepted",
    "LoginWorks",
    "LoginUnchecked",
    "PortOpen",
    "PortsAdvice",
    "PortsNamed",
    "AbsenceBegun",
    "AbsenceEnded",
    "RebuildBegun",
    "RebuildDelayed",
    "RebuildCreated",
    "RebuildJoined",
    "RebuildWaits",
    "RebuildDone",
    "RebuildUnneeded",
    "RebuildNeverJoined",
    "RebuildCancelled",
    "RebuildEnded",
    "Locked",
    "Unlocked",
    "RolloutFailed",
    "ConfigurationFails",
    "ConfigurationWorks",
    "ErrorPage",
    "PageProblem",
    "PagesWork",
    "PagesUnchecked",
    "ReleaseProblem",
    "ReleaseSame",
    "ReleaseUnchecked",
    "LeftEntry",
    "Quarantined",
    "QuarantineEnded",
    "DatabaseSalvaged",
    "MoveCalledOff",
    "OlderReleaseEnded",
    "RehearsalPassed",
    "Unanswered",
    "LateCopyDue",
    "LateCopyStopped",
    "LateCopyUnneeded",
    "LateCopyPromoted",
];

/// One command and the state that it is applied to.
struct Step {
    /// Its line number in the sample.
    line: usize,
    before: State,
    index: u64,
    command: Vec<u8>,
    /// The encoded outcome.
    outcome: Vec<u8>,
    /// The SHA-256 of the encoded state afterwards.
    after: String,
}

fn bytes(base64: &str) -> Vec<u8> {
    let mut bytes = vec![0; base64.len()];
    Base64::decode(base64, &mut bytes).unwrap().to_vec()
}

/// A line `state …` sets the state. Each line `apply …` continues from the previous result.
fn steps(sample: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut state: Option<State> = None;
    for (line, text) in (1..).zip(sample.lines()) {
        match text.split(' ').collect::<Vec<_>>()[..] {
            ["state", begun] => state = Some(codec::decode(&bytes(begun), SNAPSHOT_BYTES_MAX).unwrap()),
            ["apply", index, command, outcome, after] => {
                let state = state.as_mut().unwrap();
                let (index, command) = (index.parse().unwrap(), bytes(command));
                let (outcome, after) = (bytes(outcome), after.into());
                steps.push(Step { line, before: state.clone(), index, command, outcome, after });
                let last = steps.last().unwrap();
                state.apply(last.index, &last.command);
            }
            _ => assert!(text.is_empty() || text.starts_with('#'), "line {line}"),
        }
    }
    steps
}

impl Step {
    /// This build's result in a mesh of `version`.
    fn applied(&self, version: u8) -> (Outcome, State) {
        let mut state = State { version: MeshVersion(version), ..self.before.clone() };
        (state.apply(self.index, &self.command), state)
    }

    /// The lines that it adds to the incidents.
    fn lines(&self, after: &State) -> Vec<Line> {
        let known = |id| self.before.incidents.get(id).map_or(0, |incident| incident.lines.len());
        let new = |incident: &stead_proto::incident::Incident| incident.lines[known(incident.id)..].to_vec();
        after.incidents.iter().flat_map(new).collect()
    }
}

#[test]
fn in_a_mesh_of_version_1_each_command_comes_to_what_release_0_1_0_made_of_it() {
    let mut steps = steps(APPLIED);
    assert!(steps.len() > 200, "{}", steps.len());
    steps.extend(self::steps(UNREADABLE));
    let differs = |step: &Step| {
        let (outcome, state) = step.applied(1);
        let after = hex(&Sha256::digest(codec::encode(&state, SNAPSHOT_BYTES_MAX).unwrap()));
        let is_same = codec::encode(&outcome, COMMAND_FRAME_BYTES_MAX).as_ref() == Ok(&step.outcome);
        let expected = codec::decode::<Outcome>(&step.outcome, COMMAND_FRAME_BYTES_MAX);
        let told = || format!("line {}: {outcome:?}, and was {expected:?}", step.line);
        (!is_same || after != step.after).then(told)
    };
    let all: Vec<String> = steps.iter().filter_map(differs).collect();
    assert!(all.is_empty(), "nodes of release 0.1.0 come to another state:\n{}", all.join("\n"));
}

/// Stored as text in every version: input from operators, their programs, and leaders of version 1.
const WRITTEN: [&str; 11] = [
    "it mines coins",
    "visitors waited 20 ms at most",
    "status 1: no route to the provider",
    "n1 fell silent",
    "web failed on n2 (status 503)",
    "it is cut off",
    "it is there and caught up",
    "nobody has reached it for long",
    // Truncated at the end of a long text.
    "nobody has reached it",
    "there are two voters",
    "the endpoint moves",
];

/// Whether the encoding contains two consecutive words that are not from [`WRITTEN`].
fn has_sentence(stored: &impl serde::Serialize) -> bool {
    let bytes = codec::encode(stored, SNAPSHOT_BYTES_MAX).unwrap();
    let text =
        WRITTEN.iter().fold(String::from_utf8_lossy(&bytes).into_owned(), |text, by| text.replace(by, ""));
    let is_letter = |byte: u8| byte.is_ascii_lowercase();
    text.as_bytes().windows(3).any(|three| is_letter(three[0]) && three[1] == b' ' && is_letter(three[2]))
}

#[test]
fn from_version_2_on_codes_are_stored_and_old_readers_get_their_words() {
    for step in steps(APPLIED) {
        let ((first, before), (second, after)) = (step.applied(1), step.applied(2));
        let line = step.line;
        assert!(!has_sentence(&second), "line {line}: {second:?}");
        match (first, second) {
            // Later versions name only the keys.
            (Outcome::Refused(Refusal::Site(_)), Outcome::Refused(Refusal::Because(_))) => continue,
            (Outcome::Refused(first), Outcome::Refused(second)) => {
                assert_eq!(second.for_version(MeshVersion(1)), first, "line {line}");
            }
            (first, second) => assert_eq!(first, second, "line {line}"),
        }
        let (old, new) = (step.lines(&before), step.lines(&after));
        // A code may not count as a repeat of an earlier version's text, so there may be an extra line.
        assert!(old.len() <= new.len(), "line {line}");
        for (old, new) in old.iter().zip(&new) {
            // Text proposed by a leader of version 1 is kept unchanged.
            let words = new.remark.as_ref().map_or(new.text.clone(), |remark| format!("{remark:#}"));
            assert!(words.starts_with(&old.text), "line {line}: {words}");
            assert!(
                new.remark.is_none() || (new.text.is_empty() && !has_sentence(new)),
                "line {line}: {new:?}"
            );
        }
    }
}

/// The name of a code.
fn word(code: &impl std::fmt::Debug) -> String {
    format!("{code:?}").chars().take_while(|c| c.is_alphanumeric()).collect()
}

#[test]
fn the_sample_comes_to_every_reason_and_to_every_line_that_no_leader_proposes() {
    let mut reached = BTreeSet::new();
    for step in steps(APPLIED) {
        let (outcome, after) = step.applied(2);
        if let Outcome::Refused(Refusal::Because(reason)) = outcome {
            reached.insert(word(&reason));
        }
        reached.extend(step.lines(&after).iter().filter_map(|line| line.remark.as_ref()).map(word));
    }
    let reasons = codes::reasons().map(|(word, _)| word);
    let unreached = reasons.into_iter().filter(|word| !reached.contains(*word));
    assert_eq!(unreached.collect::<Vec<_>>(), UNREACHED.map(|(word, _)| word));
    let remarks = codes::remarks().map(|(word, _)| word);
    let unreached = remarks.into_iter().filter(|word| !reached.contains(*word));
    assert_eq!(unreached.collect::<Vec<_>>(), PROPOSED);
}
