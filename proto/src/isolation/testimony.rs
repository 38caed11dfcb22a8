//! What one node says against another after it has looked for itself.
//!
//! **Invariant.** A testimony is about one [`Subject`], under one electorate, and commits to its evidence by
//! digest. It says what its witness found, never what it heard.

use crate::id::{NodeId, PublicKey};
use crate::limits::{GROUNDS_MAX, TESTIMONY_BYTES_MAX};
use crate::sign::Statement;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Who is judged: a node under one key. A node that is readmitted has another id and another key, so nobody is
/// judged twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// Its number.
    pub node: NodeId,
    /// Its key.
    pub key: PublicKey,
}

/// What a certificate does to its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Sanction {
    /// No endpoint and no leadership, for a while.
    Demote,
    /// Out of the mesh: nobody talks to it any more.
    Isolate,
}

/// Something that any peer can look at again, from where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Probe {
    /// The host key of its SSH server is another one.
    HostKey,
    /// A port of the site is closed that was open, or is open on the other nodes.
    Ports,
    /// The site answers with something else than before, or than on the other nodes.
    Content,
    /// The site shows a TLS certificate that browsers refuse, where it had a good one.
    Certificate,
}

/// What a witness found. Evidence that others can verify is named by the SHA-256 of its signed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ground {
    /// The subject signed two statements for one place of its chain (DESIGN §11 P4): a proof that needs no trust.
    Contradiction {
        /// The one.
        one: [u8; 32],
        /// The other.
        other: [u8; 32],
    },
    /// In a report that came on its own live session, in its current incarnation, its detectors convict it.
    Confession {
        /// The report.
        report: [u8; 32],
    },
    /// That session stands at an address that the roster knows, and answered there just now: whoever stole a key
    /// elsewhere cannot confess with it (§11 P11).
    AtHome,
    /// A probe, three times in a row.
    Probed(Probe),
    /// A flood of SYNs from its addresses arrived here.
    Flooded {
        /// The highest rate, a second.
        per_second: u32,
    },
    /// Its reports stopped or stand still, though its host answers; it was asked why, and did not say.
    Silence,
    /// It keeps the lease of an endpoint that it does not serve by its own reports, though another node is ready to.
    Withholding,
}

impl Ground {
    /// Whether it takes the subject's key or session. The rest is made by anybody on the wire between, who answers for the
    /// subject's addresses, sends in its name, or lets no packet through that is longer than a lease message.
    #[must_use]
    pub const fn is_its_own(self) -> bool {
        match self {
            Self::Contradiction { .. } | Self::Confession { .. } | Self::AtHome | Self::Withholding => true,
            Self::Probed(_) | Self::Flooded { .. } | Self::Silence => false,
        }
    }
}

/// Where the reports of a node stand: a time that its witnesses have in common, whatever their clocks say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// How often it had started.
    pub incarnation: u64,
    /// How many reports it had made since.
    pub sequence: u64,
}

/// One node's word against another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Testimony {
    /// Against whom.
    pub subject: Subject,
    /// What it asks for.
    pub sanction: Sanction,
    /// The log index of the electorate under which it counts.
    pub electorate: u64,
    /// Who speaks; the key that signs has to be his.
    pub by: NodeId,
    /// What he found, without repetition.
    pub grounds: Vec<Ground>,
    /// When, in milliseconds since 1970 by his clock: testimonies of different times do not add up.
    pub unix_ms: u64,
    /// The last report of the subject that he had heard.
    pub heard: Option<Place>,
}

impl Statement for Testimony {
    const CONTEXT: &'static str = "stead testimony v1";
    const BYTES_MAX: usize = TESTIMONY_BYTES_MAX;
}

impl Testimony {
    /// Whether what it says carries its sanction, as far as one witness can: see [`suffices`].
    #[must_use]
    pub fn suffices(&self) -> bool {
        self.grounds.len() <= GROUNDS_MAX && suffices(self.sanction, &self.grounds)
    }
}

/// Whether grounds carry a sanction, as far as one witness can.
///
/// One ground is enough to demote, but for [`Ground::AtHome`], which is no charge, and [`Ground::Flooded`], whose source
/// strangers forge from anywhere. To isolate it takes what the subject signed against itself: a proof; or a confession and
/// something beside it, so that a stolen key alone is not enough (DESIGN §11 P11). Whatever is only seen of a node isolates
/// nobody, however much it is: all of it can be shown by a neighbour who answers for an honest server.
#[must_use]
pub fn suffices(sanction: Sanction, grounds: &[Ground]) -> bool {
    let (mut proven, mut confessed, mut charged, mut at_home) = (false, false, false, false);
    for ground in grounds {
        match ground {
            Ground::Contradiction { .. } => proven = true,
            Ground::Confession { .. } => confessed = true,
            Ground::Probed(_) | Ground::Silence | Ground::Withholding => charged = true,
            Ground::AtHome => at_home = true,
            Ground::Flooded { .. } => {}
        }
    }
    match sanction {
        Sanction::Demote => proven || confessed || charged,
        Sanction::Isolate => proven || (confessed && (charged || at_home)),
    }
}

impl fmt::Display for Ground {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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

    const CONFESSION: Ground = Ground::Confession { report: [1; 32] };
    const FLOODED: Ground = Ground::Flooded { per_second: 900 };
    const HOST_KEY: Ground = Ground::Probed(Probe::HostKey);

    #[test]
    fn one_ground_never_isolates_but_a_proof() {
        let proof = Ground::Contradiction { one: [1; 32], other: [2; 32] };
        let all = [CONFESSION, Ground::AtHome, HOST_KEY, FLOODED, Ground::Silence, Ground::Withholding];
        for one in all {
            assert!(!suffices(Sanction::Isolate, &[one, one]), "{one:?}");
        }
        assert!(suffices(Sanction::Isolate, &[proof]));
    }

    #[test]
    fn a_confession_isolates_with_anything_beside_it_but_a_flood_that_a_stranger_forged() {
        let beside = [Ground::AtHome, HOST_KEY, Ground::Silence, Ground::Withholding];
        for other in beside {
            assert!(suffices(Sanction::Isolate, &[CONFESSION, other]), "{other:?}");
        }
        assert!(!suffices(Sanction::Isolate, &[CONFESSION, FLOODED]));
    }

    #[test]
    fn all_that_is_only_seen_of_a_node_together_isolates_nobody() {
        let sights = [Probe::HostKey, Probe::Ports, Probe::Content, Probe::Certificate].map(Ground::Probed);
        let seen = [&sights[..], &[FLOODED, Ground::Silence, Ground::AtHome, Ground::Withholding]].concat();
        assert!(!suffices(Sanction::Isolate, &seen));
        assert!(suffices(Sanction::Demote, &seen));
    }

    #[test]
    fn anything_demotes_but_its_address_and_what_a_stranger_can_forge() {
        assert!(!suffices(Sanction::Demote, &[FLOODED, Ground::AtHome]));
        assert!(suffices(Sanction::Demote, &[Ground::Silence]));
        assert!(!suffices(Sanction::Demote, &[Ground::AtHome]) && !suffices(Sanction::Demote, &[]));
    }

    fn ground() -> impl Strategy<Value = Ground> {
        prop_oneof![
            Just(CONFESSION),
            Just(Ground::AtHome),
            Just(HOST_KEY),
            Just(Ground::Probed(Probe::Content)),
            any::<u32>().prop_map(|per_second| Ground::Flooded { per_second }),
            Just(Ground::Silence),
            Just(Ground::Withholding),
        ]
    }

    proptest! {
        #[test]
        fn more_grounds_never_carry_less(grounds in prop::collection::vec(ground(), 0..6), more in ground()) {
            let mut both = grounds.clone();
            both.push(more);
            for sanction in [Sanction::Demote, Sanction::Isolate] {
                prop_assert!(!suffices(sanction, &grounds) || suffices(sanction, &both));
            }
        }
    }
}
