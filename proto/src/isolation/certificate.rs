//! Certificates: a quorum of signed accusations against one node.
//!
//! Any node may assemble a certificate, and each node verifies it from its bytes and the electorate alone,
//! without a leader, an ordering or a local clock. Certificates form a grow-only set.
//!
//! **Invariant.** With at most ⌊(n−1)/2⌋ hostile nodes, each certificate that [`Certificate::verify`] accepts
//! contains the accusation of an honest node that checked the evidence itself.

use super::{
    accusation::{Accusation, Sanction, Subject},
    rules::Rules,
};
use crate::codec::{CodecError, versions::MeshVersion};
use crate::id::{ClusterId, NodeId, PublicKey};
use crate::limits::VOTERS_MAX;
use crate::rules::Rule;
use crate::sign::{SignError, Signed};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use serde::{Deserialize, Serialize};

/// The longest time between the accusations of one certificate, so that rare mistakes do not add up over
/// months.
pub const SPREAD_MS_MAX: u64 = 60_000;
/// The same limit counted in reports of the accused (about a minute), for accusers whose clocks differ.
pub const SPREAD_REPORTS_MAX: u64 = 300;
/// The largest clock difference that the count of reports can override: a silent node's count does not
/// advance.
pub const CLOCKS_APART_MS_MAX: u64 = 86_400_000;

/// The nodes that may accuse and be accused, as signed by the operators. Demotions never shrink it (rule P5).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Electorate {
    /// The log index of the last change by an operator.
    pub index: u64,
    /// The voters and witnesses that the operators named.
    pub voters: BTreeMap<NodeId, PublicKey>,
    /// The other nodes of the roster: they can be accused, but cannot accuse.
    pub others: BTreeMap<NodeId, PublicKey>,
    /// Whether the policy (`[charter]`) allows automatic sanctions.
    pub judges: bool,
    /// The version that all nodes can read.
    pub version: MeshVersion,
}

impl Electorate {
    /// The quorum for a sanction: more than the tolerated number of hostile nodes, and never one node alone.
    #[must_use]
    pub fn threshold(&self, sanction: Sanction) -> usize {
        match sanction {
            Sanction::Isolate => self.voters.len() / 2 + 1,
            Sanction::Demote => (self.budget() + 1).max(2),
        }
    }

    /// How many nodes may be isolated at once, and how many demoted.
    #[must_use]
    pub fn budget(&self) -> usize {
        self.voters.len().saturating_sub(1) / 2
    }

    /// The node with its key from the roster.
    #[must_use]
    pub fn subject(&self, node: NodeId) -> Option<Subject> {
        let key = self.voters.get(&node).or_else(|| self.others.get(&node))?;
        Some(Subject { node, key: *key })
    }
}

/// Why an accusation or a certificate is invalid. A mesh of version 1 stores these texts, so they never
/// change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AccusationError {
    #[error("not a public key")]
    Key,
    /// Forged, altered, or of another mesh.
    #[error("the signature does not cover this statement")]
    Signature,
    /// Correctly signed, but too long.
    #[error("unreadable statement: {bytes} bytes, where at most {bytes_max} are allowed")]
    TooLong { bytes: usize, bytes_max: usize },
    /// Correctly signed, but in a version that not all members can read.
    #[error("unreadable statement: protocol version {0}, where this build speaks 1: upgrade the older node")]
    Newer(u8),
    /// Correctly signed, but not an accusation.
    #[error("unreadable statement: malformed")]
    Malformed,
    /// The accuser is not a voter, or signed with the wrong key.
    #[error("node #{0} does not judge here, or not with this key")]
    Witness(NodeId),
    /// The accuser is isolated, or is the accused.
    #[error("the word of node #{0} does not count")]
    Void(NodeId),
    /// The accused is not in the roster.
    #[error("against node #{0}, which is not in the roster under this key")]
    Stranger(NodeId),
    /// Made under a different electorate.
    #[error("of the electorate at {theirs}, ours is at {ours}")]
    Electorate { theirs: u64, ours: u64 },
    /// The evidence does not justify the sanction.
    #[error("what node #{0} found does not carry the sanction")]
    Grounds(NodeId),
    /// The accusations differ in subject, sanction or electorate.
    #[error("its testimonies do not belong together")]
    Mixed,
    /// The policy forbids automatic sanctions.
    #[error("the charter lets nobody be judged without an operator")]
    Charter,
    /// Two accusations from one node.
    #[error("node #{0} testifies twice")]
    Twice(NodeId),
    /// More than a minute apart, by clocks and by the subject's reports.
    #[error("its testimonies are more than a minute apart")]
    Spread,
    /// Too few or too many accusers.
    #[error("{given} witnesses where it takes {needed}")]
    Witnesses { given: usize, needed: usize },
    /// The maximum number of nodes is already isolated.
    #[error("{0} nodes are isolated already; one more and too few would be left")]
    Budget(usize),
}

impl From<SignError> for AccusationError {
    fn from(error: SignError) -> Self {
        match error {
            SignError::Key => Self::Key,
            SignError::Signature => Self::Signature,
            SignError::Statement(CodecError::TooLong { bytes, bytes_max }) => {
                Self::TooLong { bytes, bytes_max }
            }
            SignError::Statement(CodecError::Version(version)) => Self::Newer(version),
            SignError::Statement(CodecError::Malformed) => Self::Malformed,
        }
    }
}

/// The context in which accusations are verified.
#[derive(Clone, Copy, Debug)]
pub struct AccusationVerifier<'a> {
    pub cluster: ClusterId,
    pub electorate: &'a Electorate,
    /// Accusations from these nodes do not count.
    pub isolated: &'a BTreeSet<NodeId>,
    pub rules: Rules,
}

impl AccusationVerifier<'_> {
    /// Verifies an accusation of the current electorate.
    ///
    /// # Errors
    /// [`AccusationError`] if it is invalid.
    pub fn hear(&self, signed: &Signed<Accusation>) -> Result<Accusation, AccusationError> {
        let accusation = self.verify_accusation(signed)?;
        if accusation.electorate != self.electorate.index {
            let (theirs, ours) = (accusation.electorate, self.electorate.index);
            return Err(AccusationError::Electorate { theirs, ours });
        }
        Ok(accusation)
    }

    /// Verifies an accusation, except for its electorate index.
    fn verify_accusation(&self, signed: &Signed<Accusation>) -> Result<Accusation, AccusationError> {
        if !self.electorate.judges {
            return Err(AccusationError::Charter);
        }
        let accusation = signed.verify_in(self.cluster, self.electorate.version)?;
        let by = accusation.by;
        if self.electorate.voters.get(&by) != Some(&signed.claimed_signer()) {
            return Err(AccusationError::Witness(by));
        }
        if self.electorate.subject(accusation.subject.node) != Some(accusation.subject) {
            return Err(AccusationError::Stranger(accusation.subject.node));
        }
        if by == accusation.subject.node || (self.rules.has(Rule::Void) && self.isolated.contains(&by)) {
            return Err(AccusationError::Void(by));
        }
        if self.rules.has(Rule::Conclusive) && !accusation.suffices() {
            return Err(AccusationError::Grounds(by));
        }
        Ok(accusation)
    }
}

/// A quorum of signed accusations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    testimonies: Vec<Signed<Accusation>>,
}

/// The content of a verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub subject: Subject,
    pub sanction: Sanction,
    /// The accusations, with their evidence.
    pub testimonies: Vec<Accusation>,
}

impl Certificate {
    /// Assembles a certificate without verifying it.
    #[must_use]
    pub const fn of(accusations: Vec<Signed<Accusation>>) -> Self {
        Self { testimonies: accusations }
    }

    #[must_use]
    pub fn accusations(&self) -> &[Signed<Accusation>] {
        &self.testimonies
    }

    /// Verifies every signature and every rule. All accusations must name the same electorate. Signers and
    /// quorum are checked against the current electorate, so that a concurrent roster change neither cancels
    /// nor causes a sanction.
    ///
    /// # Errors
    /// The first [`AccusationError`] found.
    pub fn verify(&self, verifier: &AccusationVerifier<'_>) -> Result<Verdict, AccusationError> {
        let given = self.testimonies.len();
        // Check the count first, because verifying signatures is expensive.
        if given > VOTERS_MAX {
            return Err(AccusationError::Witnesses { given, needed: VOTERS_MAX });
        }
        let heard: Result<Vec<_>, _> =
            self.testimonies.iter().map(|signed| verifier.verify_accusation(signed)).collect();
        let accusations = heard?;
        let first = accusations.first().ok_or(AccusationError::Witnesses { given, needed: 1 })?;
        let (subject, sanction) = (first.subject, first.sanction);
        let electorate = first.electorate;
        if accusations.iter().any(|accusation| {
            (accusation.subject, accusation.sanction, accusation.electorate)
                != (subject, sanction, electorate)
        }) {
            return Err(AccusationError::Mixed);
        }
        let mut witnesses = BTreeSet::new();
        if let Some(twice) = accusations.iter().find(|accusation| !witnesses.insert(accusation.by)) {
            return Err(AccusationError::Twice(twice.by));
        }
        if verifier.rules.has(Rule::Spread) && !are_close_in_time(&accusations) {
            return Err(AccusationError::Spread);
        }
        let needed =
            if verifier.rules.has(Rule::Threshold) { verifier.electorate.threshold(sanction) } else { 1 };
        if given < needed {
            return Err(AccusationError::Witnesses { given, needed });
        }
        let isolated = verifier.isolated.len();
        let new = !verifier.isolated.contains(&subject.node);
        if verifier.rules.has(Rule::Budget)
            && sanction == Sanction::Isolate
            && new
            && isolated >= verifier.electorate.budget()
        {
            return Err(AccusationError::Budget(isolated));
        }
        Ok(Verdict { subject, sanction, testimonies: accusations })
    }
}

/// Whether the accusations lie within a minute, by the accusers' clocks or else by the reports of the
/// accused. The accused can defeat the second test by skipping sequence numbers, but never the first.
fn are_close_in_time(accusations: &[Accusation]) -> bool {
    let spread = |of: &mut dyn Iterator<Item = u64>| {
        let (least, most) = of.fold((u64::MAX, 0), |(least, most), one| (least.min(one), most.max(one)));
        most.saturating_sub(least)
    };
    let clocks = spread(&mut accusations.iter().map(|accusation| accusation.unix_ms));
    let heard: Option<Vec<_>> = accusations.iter().map(|accusation| accusation.heard).collect();
    let by_reports = heard.is_some_and(|heard| {
        let incarnation = heard.first().map(|place| place.incarnation);
        heard.iter().all(|place| Some(place.incarnation) == incarnation)
            && spread(&mut heard.iter().map(|place| place.sequence)) <= SPREAD_REPORTS_MAX
    });
    clocks <= SPREAD_MS_MAX || (clocks <= CLOCKS_APART_MS_MAX && by_reports)
}

#[cfg(test)]
#[path = "certificate_tests.rs"]
mod tests;
