//! An election certificate: the signed votes (grants) with which a majority elected the leader of one term.
//!
//! **Invariant.** A certificate counts only if every grant in it is for one candidate in one term, no voter
//! is counted twice, and each counted grant was signed under its voter's key in the roster. It needs more
//! than half of *each* set of voters of a membership that the verifier knows.
//!
//! **Liveness fallback.** A verifier whose membership lags cannot know all voters. It accepts grants that
//! carry a newer membership than its own if at least ⌊(n−1)/2⌋+1 members of its own roster signed them, and
//! at least two (n is the size of its own largest set of voters). With at most ⌊(n−1)/2⌋ hostile nodes, one
//! of these signers is honest. This proves less than a majority does. A full proof would need a chain of
//! configurations, each signed by its predecessor, and the mesh keeps none.

use super::Grant;
use crate::id::{ClusterId, NodeId, PublicKey};
use crate::limits::{GRANTS_MAX, TERM_MAX};
use crate::rules::Rule;
use crate::sign::{SignError, Signed};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use serde::{Deserialize, Serialize};

/// The grants of one election. Nothing is proven before [`ElectionCertificate::verify`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionCertificate {
    grants: Vec<Signed<Grant>>,
}

/// The result that a certificate proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Elected {
    pub term: u64,
    pub leader: NodeId,
}

/// The voters and keys that a verifier knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Electorate {
    /// The keys of all members in its roster.
    pub keys: BTreeMap<NodeId, PublicKey>,
    /// The memberships under which the election may have been held. Each has one set of voters, or two during
    /// a membership change.
    pub memberships: Vec<Vec<BTreeSet<NodeId>>>,
    /// The log index of the newest of them.
    pub membership: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("the certificate has {0} votes, expected 1 to {GRANTS_MAX}")]
    Count(usize),
    /// A grant that is forged, of another mesh, or unreadable.
    #[error("invalid vote: {0}")]
    Grant(#[from] SignError),
    #[error("the votes are for different candidates or terms")]
    Mixed,
    #[error("the vote of {0} is not signed with its key from the roster")]
    Key(NodeId),
    #[error("two votes from {0}")]
    Repeated(NodeId),
    #[error("term {0} is too high")]
    Term(u64),
    #[error("{0} votes from known voters are not a majority")]
    TooFew(usize),
}

impl ElectionCertificate {
    #[must_use]
    pub const fn of(grants: Vec<Signed<Grant>>) -> Self {
        Self { grants }
    }

    /// Adds or replaces one voter's grant. If the certificate is full, drops the grants of former members.
    #[must_use]
    pub fn with(mut self, signed: Signed<Grant>, members: &BTreeMap<NodeId, PublicKey>) -> Self {
        let is_member = |key: PublicKey| members.values().any(|member| *member == key);
        self.grants.retain(|grant| grant.claimed_signer() != signed.claimed_signer());
        if self.grants.len() >= GRANTS_MAX {
            self.grants.retain(|grant| is_member(grant.claimed_signer()));
        }
        self.grants.push(signed);
        self
    }

    /// Returns the leader that a majority of `electorate` elected.
    ///
    /// # Errors
    /// [`CertificateError`]: the node that made the certificate is faulty or hostile.
    pub fn verify(&self, cluster: ClusterId, electorate: &Electorate) -> Result<Elected, CertificateError> {
        if self.grants.is_empty() || self.grants.len() > GRANTS_MAX {
            return Err(CertificateError::Count(self.grants.len()));
        }
        let mut elected = None;
        let mut all: BTreeSet<NodeId> = BTreeSet::new();
        let mut known: BTreeMap<NodeId, Option<u64>> = BTreeMap::new();
        for signed in &self.grants {
            let grant = signed.verify(cluster)?;
            let this = Elected { term: grant.term, leader: grant.candidate };
            if *elected.get_or_insert(this) != this {
                return Err(CertificateError::Mixed);
            }
            if !all.insert(grant.voter) {
                return Err(CertificateError::Repeated(grant.voter));
            }
            match electorate.keys.get(&grant.voter) {
                Some(key) if *key == signed.claimed_signer() => {
                    known.insert(grant.voter, grant.membership);
                }
                Some(_) => return Err(CertificateError::Key(grant.voter)),
                // A voter that joined later: its grant is not counted.
                None => {}
            }
        }
        let elected = elected.ok_or(CertificateError::Count(0))?;
        if elected.term > TERM_MAX {
            return Err(CertificateError::Term(elected.term));
        }
        if electorate.elects(&known) { Ok(elected) } else { Err(CertificateError::TooFew(known.len())) }
    }
}

impl Electorate {
    /// Adds the next membership, in which `joining` votes, as the roster already says. A new voter may learn
    /// of the next election before it learns of its own promotion. Majorities of sets that differ by one
    /// voter always overlap, so no leader can be elected against the old set.
    #[must_use]
    pub fn with_next_membership(mut self, joining: Option<NodeId>) -> Self {
        if let Some(mut next) = self.memberships.last().and_then(|sets| sets.last()).cloned() {
            next.extend(joining);
            self.memberships.push(Vec::from([next]));
        }
        self
    }

    fn elects(&self, granted: &BTreeMap<NodeId, Option<u64>>) -> bool {
        let majority = |set: &BTreeSet<NodeId>| {
            set.iter().filter(|voter| granted.contains_key(voter)).count() > set.len() / 2
        };
        let by = |sets: &Vec<BTreeSet<NodeId>>| !sets.is_empty() && sets.iter().all(majority);
        !Rule::Certificate.holds() || self.memberships.iter().any(by) || self.is_vouched_for(granted)
    }

    /// The liveness fallback.
    fn is_vouched_for(&self, granted: &BTreeMap<NodeId, Option<u64>>) -> bool {
        let Some(voters) = self.memberships.iter().flatten().map(BTreeSet::len).max() else { return false };
        let newer = granted.values().filter(|membership| **membership > self.membership).count();
        newer > (voters.saturating_sub(1) / 2).max(1)
    }
}
