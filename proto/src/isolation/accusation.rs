//! Accusations: one node's signed evidence against another.
//!
//! **Invariant.** An accusation names one [`Subject`] and one electorate, and commits to its evidence by
//! digest. It contains only the accuser's own observations.

use crate::id::{NodeId, PublicKey};
use crate::limits::{ACCUSATION_BYTES_MAX, GROUNDS_MAX};
use crate::sign::Statement;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The accused: a node with one key. A readmitted node has a new id and a new key, so old accusations do not
/// apply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub node: NodeId,
    pub key: PublicKey,
}

/// The effect of a certificate on the accused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Sanction {
    /// No endpoint and no leadership, for a while.
    Demote,
    /// Excluded from the mesh: all nodes refuse its connections.
    Isolate,
}

/// An external check that any peer can repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Probe {
    /// Its SSH host key has changed.
    HostKey,
    /// A port of the site is closed that was open, or is open on the other nodes.
    Ports,
    /// The site's response differs from before, or from that of the other nodes.
    Content,
    /// The site had a valid TLS certificate and now presents one that browsers refuse.
    Certificate,
}

/// One piece of evidence. Signed evidence is referenced by the SHA-256 of its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EvidenceKind {
    /// Equivocation: the accused signed two statements for one position in its chain (rule P4). This proof
    /// needs no trust.
    Contradiction { one: [u8; 32], other: [u8; 32] },
    /// Self-report: its own detectors confirm a flood, in a report of its current incarnation, received on
    /// its own live session.
    Confession { report: [u8; 32] },
    /// That session comes from an address in the roster and has just answered there, so a key that is stolen
    /// and used elsewhere cannot produce this (rule P11).
    AtHome,
    /// A probe failed three times in a row.
    Probed(Probe),
    /// A flood of SYNs from its addresses arrived here.
    Flooded {
        /// The peak rate.
        per_second: u32,
    },
    /// Its reports are missing or do not advance although its host responds, and it did not answer a
    /// challenge.
    Silence,
    /// Holder not serving: by its own reports it keeps the lease of an endpoint without serving it, although
    /// another node is ready.
    Withholding,
    /// Its own report shows a new SSH key, or a change to a program that checks logins.
    AccessChanged,
    /// Its own report, and no other, shows changed system files during an absence.
    FilesChanged,
}

impl EvidenceKind {
    /// Whether the accused has reported this about itself, which justifies a quarantine.
    #[must_use]
    pub const fn is_own_word(self) -> bool {
        match self {
            Self::Contradiction { .. }
            | Self::Confession { .. }
            | Self::AccessChanged
            | Self::FilesChanged => true,
            Self::AtHome | Self::Probed(_) | Self::Flooded { .. } | Self::Silence | Self::Withholding => {
                false
            }
        }
    }

    /// Whether this evidence requires the key or session of the accused. An attacker on the network path can
    /// forge the other kinds: by answering for its addresses, spoofing them, or dropping every packet longer
    /// than a lease message. A changed access counts as forgeable, because operators cause it on many servers at once.
    #[must_use]
    pub const fn is_unforgeable(self) -> bool {
        match self {
            Self::Contradiction { .. } | Self::Confession { .. } | Self::AtHome | Self::Withholding => true,
            Self::Probed(_)
            | Self::Flooded { .. }
            | Self::Silence
            | Self::AccessChanged
            | Self::FilesChanged => false,
        }
    }
}

/// A position in a node's chain of reports: a logical time that all accusers share, whatever their clocks
/// show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// How often the node had started.
    pub incarnation: u64,
    /// The number of reports since that start.
    pub sequence: u64,
}

/// One node's accusation against another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accusation {
    pub subject: Subject,
    pub sanction: Sanction,
    /// The log index of the electorate under which it counts.
    pub electorate: u64,
    /// The accuser, whose key must sign it.
    pub by: NodeId,
    /// The evidence, without duplicates.
    pub grounds: Vec<EvidenceKind>,
    /// By the accuser's clock. Accusations far apart in time do not form a quorum.
    pub unix_ms: u64,
    /// The last report that the accuser had received from the accused.
    pub heard: Option<Place>,
}

impl Statement for Accusation {
    const CONTEXT: &'static str = "stead testimony v1";
    const BYTES_MAX: usize = ACCUSATION_BYTES_MAX;
}

impl Accusation {
    /// Whether the evidence justifies the sanction: see [`suffices`].
    #[must_use]
    pub fn suffices(&self) -> bool {
        self.grounds.len() <= GROUNDS_MAX && suffices(self.sanction, &self.grounds)
    }
}

/// Whether one accuser's evidence justifies a sanction.
///
/// Any evidence is enough to demote, except [`EvidenceKind::AtHome`], which is not a fault, and
/// [`EvidenceKind::Flooded`], whose source any host can forge. Isolation needs evidence that the accused signed: an
/// equivocation, or a self-report plus further evidence, so that a stolen key alone is not enough (rule P11).
/// External observations alone never isolate a node: a host on the same network can fake all of them by
/// impersonating an honest server. A changed access never adds to an isolation, because a stolen key can sign that too.
#[must_use]
pub fn suffices(sanction: Sanction, evidence: &[EvidenceKind]) -> bool {
    let (mut proven, mut self_reported, mut charged, mut at_home) = (false, false, false, false);
    let mut changed = false;
    for kind in evidence {
        match kind {
            EvidenceKind::Contradiction { .. } => proven = true,
            EvidenceKind::Confession { .. } => self_reported = true,
            EvidenceKind::Probed(_) | EvidenceKind::Silence | EvidenceKind::Withholding => charged = true,
            EvidenceKind::AtHome => at_home = true,
            EvidenceKind::AccessChanged | EvidenceKind::FilesChanged => changed = true,
            EvidenceKind::Flooded { .. } => {}
        }
    }
    match sanction {
        Sanction::Demote => proven || self_reported || charged || changed,
        Sanction::Isolate => proven || (self_reported && (charged || at_home)),
    }
}

/// `{:#}` prints the first wording, which mesh version 1 stores and which never changes.
impl fmt::Display for EvidenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return self.first_wording(f);
        }
        f.write_str(match self {
            Self::Contradiction { .. } => "it signed two conflicting reports",
            Self::Confession { .. } => "its own report proves that it sends a flood",
            Self::AtHome => "the report came from its registered address",
            Self::Probed(Probe::HostKey) => "its SSH host key changed",
            Self::Probed(Probe::Ports) => "a port of the site is closed on it, or does not answer",
            Self::Probed(Probe::Content) => "it serves different content than the other servers",
            Self::Probed(Probe::Certificate)
            | Self::Flooded { .. }
            | Self::AccessChanged
            | Self::FilesChanged => {
                return self.first_wording(f);
            }
            Self::Silence => "it stopped sending reports, although it is reachable",
            Self::Withholding => "it holds the endpoint, but neither serves it nor hands it over",
        })
    }
}

impl EvidenceKind {
    fn first_wording(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contradiction { .. } => f.write_str("it signed two statements that contradict each other"),
            Self::Confession { .. } => f.write_str("its own detectors convict it"),
            Self::AtHome => f.write_str("it said so from an address of its own"),
            Self::Probed(Probe::HostKey) => f.write_str("the host key of its SSH server was exchanged"),
            Self::Probed(Probe::Ports) => {
                f.write_str("a port of the site is closed on it, or answers nobody")
            }
            Self::Probed(Probe::Content) => f.write_str("it serves something else than the other nodes"),
            Self::Probed(Probe::Certificate) => {
                f.write_str("it shows visitors a certificate that browsers refuse")
            }
            Self::AccessChanged => {
                f.write_str("it has a new SSH key or a changed login program, or accepts a wrong key")
            }
            Self::FilesChanged => f.write_str("its system files changed while the operator was away"),
            Self::Flooded { per_second } => write!(f, "it sent up to {per_second} SYNs a second here"),
            Self::Silence => {
                f.write_str("its reports stopped while its host answers, and it did not say why")
            }
            Self::Withholding => f.write_str(
                "it keeps the site's address, does not serve it, and gives it to nobody who could",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SELF_REPORT: EvidenceKind = EvidenceKind::Confession { report: [1; 32] };
    const FLOODED: EvidenceKind = EvidenceKind::Flooded { per_second: 900 };
    const HOST_KEY: EvidenceKind = EvidenceKind::Probed(Probe::HostKey);

    #[test]
    fn only_equivocation_isolates_by_itself() {
        let proof = EvidenceKind::Contradiction { one: [1; 32], other: [2; 32] };
        let all = [
            SELF_REPORT,
            EvidenceKind::AtHome,
            HOST_KEY,
            FLOODED,
            EvidenceKind::Silence,
            EvidenceKind::Withholding,
        ];
        for one in all {
            assert!(!suffices(Sanction::Isolate, &[one, one]), "{one:?}");
        }
        assert!(suffices(Sanction::Isolate, &[proof]));
    }

    #[test]
    fn a_self_report_isolates_with_any_other_evidence_except_a_received_flood() {
        let beside = [EvidenceKind::AtHome, HOST_KEY, EvidenceKind::Silence, EvidenceKind::Withholding];
        for other in beside {
            assert!(suffices(Sanction::Isolate, &[SELF_REPORT, other]), "{other:?}");
        }
        assert!(!suffices(Sanction::Isolate, &[SELF_REPORT, FLOODED]));
    }

    #[test]
    fn observations_alone_never_isolate() {
        let sights =
            [Probe::HostKey, Probe::Ports, Probe::Content, Probe::Certificate].map(EvidenceKind::Probed);
        let seen =
            [&sights[..], &[FLOODED, EvidenceKind::Silence, EvidenceKind::AtHome, EvidenceKind::Withholding]]
                .concat();
        assert!(!suffices(Sanction::Isolate, &seen));
        assert!(suffices(Sanction::Demote, &seen));
    }

    #[test]
    fn all_evidence_demotes_except_the_address_and_a_received_flood() {
        assert!(!suffices(Sanction::Demote, &[FLOODED, EvidenceKind::AtHome]));
        assert!(suffices(Sanction::Demote, &[EvidenceKind::Silence]));
        assert!(!suffices(Sanction::Demote, &[EvidenceKind::AtHome]) && !suffices(Sanction::Demote, &[]));
    }

    fn any_kind() -> impl Strategy<Value = EvidenceKind> {
        prop_oneof![
            Just(SELF_REPORT),
            Just(EvidenceKind::AtHome),
            Just(HOST_KEY),
            Just(EvidenceKind::Probed(Probe::Content)),
            any::<u32>().prop_map(|per_second| EvidenceKind::Flooded { per_second }),
            Just(EvidenceKind::Silence),
            Just(EvidenceKind::Withholding),
            Just(EvidenceKind::AccessChanged),
            Just(EvidenceKind::FilesChanged),
        ]
    }

    proptest! {
        #[test]
        fn more_evidence_never_weakens_an_accusation(evidence in prop::collection::vec(any_kind(), 0..6), more in any_kind()) {
            let mut both = evidence.clone();
            both.push(more);
            for sanction in [Sanction::Demote, Sanction::Isolate] {
                prop_assert!(!suffices(sanction, &evidence) || suffices(sanction, &both));
            }
        }
    }
}
