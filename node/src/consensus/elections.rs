//! Election certificates: signs grants, collects them, and verifies other leaders' certificates.
//!
//! A candidate's own grant is signed when openraft sends its first request for a vote, or first leads:
//! both come after `save_vote` returned, which is when the vote is on the disk.
//!
//! **Invariant.** A grant is signed only for a durable vote. The table holds only certificates that were
//! verified, in this run or an earlier one.
//!
//! Deliberately absent: requests for certificates. A leader sends its own, and resends it after each failure.

use super::flusher::Flusher;
use super::gate::GateError;
use super::types::{Metrics, Watch};
use super::wire::{Ballot, EntryId};
use crate::storage::{Op, Store, StoreError, Tree};
use openraft::rt::WatchReceiver as _;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use stead_proto::codec;
use stead_proto::election::{CertificateError, Elected, ElectionCertificate, Electorate, Grant};
use stead_proto::id::{ClusterId, NodeId, PublicKey};
use stead_proto::sign::{SecretKey, Signed};

/// The number of certificates kept; the oldest is dropped first.
const ELECTIONS_MAX: usize = 4;
const CERTIFICATE_KEY: &[u8] = b"consensus/election";

/// The voters according to this node's roster.
pub trait Electors: fmt::Debug + Send + Sync + 'static {
    /// The keys of all members.
    fn keys(&self) -> BTreeMap<NodeId, PublicKey>;
    /// The voters to assume until the log contains a membership.
    fn voters(&self) -> BTreeSet<NodeId>;
    /// Whether the operators made this node a voter.
    fn is_to_vote(&self, _node: NodeId) -> bool {
        false
    }
    /// Voters set by an operator's override. They take precedence over the log until the log contains the
    /// override.
    fn voters_override(&self) -> Option<BTreeSet<NodeId>> {
        None
    }
}

/// The stored form: term, leader and certificate.
type StoredCertificate = (u64, u64, ElectionCertificate);

pub(super) struct Elections {
    me: u64,
    cluster: ClusterId,
    key: Arc<SecretKey>,
    electors: Arc<dyn Electors>,
    flusher: Flusher,
    metrics: OnceLock<Watch<Metrics>>,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    certificates: BTreeMap<(u64, u64), ElectionCertificate>,
    /// The grants of this node's own latest candidacy.
    term: u64,
    grants: BTreeMap<u64, Signed<Grant>>,
}

impl Elections {
    /// Loads the stored certificate.
    pub(super) fn open(
        me: u64,
        cluster: ClusterId,
        key: Arc<SecretKey>,
        electors: Arc<dyn Electors>,
        store: &dyn Store,
        flusher: Flusher,
    ) -> Result<Self, StoreError> {
        let mut table = Table::default();
        if let Some(bytes) = store.get(Tree::Meta, CERTIFICATE_KEY)? {
            // If it is lost, the leader sends it again.
            match codec::decode::<StoredCertificate>(&bytes, super::META_BYTES_MAX) {
                Ok((term, node, certificate)) => drop(table.certificates.insert((term, node), certificate)),
                Err(error) => tracing::warn!(%error, "the last election certificate is unreadable"),
            }
        }
        let (metrics, table) = (OnceLock::new(), Mutex::new(table));
        Ok(Self { me, cluster, key, electors, flusher, metrics, table })
    }

    /// Sets the source of the current membership, once openraft runs.
    pub(super) fn watch(&self, metrics: Watch<Metrics>) {
        drop(self.metrics.set(metrics));
    }

    /// Whether a certificate for exactly this ballot was verified. Only a table lookup.
    pub(super) fn is_elected(&self, ballot: Ballot) -> bool {
        self.lock().certificates.contains_key(&(ballot.term, ballot.node))
    }

    /// Signs a grant. The vote must already be durable.
    pub(super) fn grant(&self, ballot: Ballot, last: Option<EntryId>) -> Option<Signed<Grant>> {
        let membership = self.metrics.get().and_then(|metrics| {
            metrics.borrow_watched().membership_config.log_id().as_ref().map(|id| id.index)
        });
        let grant = Grant {
            term: ballot.term,
            candidate: NodeId(ballot.node),
            last: last.map(EntryId::position),
            membership,
            voter: NodeId(self.me),
        };
        let signed = self.key.sign(self.cluster, &grant);
        signed.inspect_err(|error| tracing::error!(%error, "a grant is too long")).ok()
    }

    /// Starts collecting grants for this node's candidacy, beginning with its own.
    pub(super) fn start_candidacy(&self, ballot: Ballot, last: Option<EntryId>) {
        if self.lock().term >= ballot.term {
            return;
        }
        let own = self.grant(ballot, last);
        let mut table = self.lock();
        if table.term < ballot.term {
            (table.term, table.grants) = (ballot.term, own.map(|own| (self.me, own)).into_iter().collect());
        }
    }

    /// Records a voter's grant for this node's candidacy. A vote without a grant does not count.
    pub(super) fn collect(
        &self,
        from: u64,
        ballot: Ballot,
        last: Option<EntryId>,
        signed: Option<Signed<Grant>>,
    ) -> Result<(), GateError> {
        let refused = GateError::Grant { from };
        let signed = signed.ok_or(refused)?;
        if self.check(from, ballot, &signed)?.last != last.map(EntryId::position) {
            return Err(refused);
        }
        let mut table = self.lock();
        if table.term == ballot.term {
            table.grants.insert(from, signed);
        }
        Ok(())
    }

    /// Verifies that `from` signed this grant for this node's candidacy.
    fn check(&self, from: u64, ballot: Ballot, signed: &Signed<Grant>) -> Result<Grant, GateError> {
        let refused = GateError::Grant { from };
        let grant = signed.verify(self.cluster).map_err(|_| refused)?;
        let fits = (grant.term, grant.candidate, grant.voter) == (ballot.term, NodeId(self.me), NodeId(from));
        let key = self.electors.keys().get(&NodeId(from)).copied();
        if fits && key == Some(signed.claimed_signer()) { Ok(grant) } else { Err(refused) }
    }

    /// Adds the grant of follower `from` to the certificate, for nodes that join after the original voters
    /// have left.
    pub(super) fn confirm(&self, from: u64, ballot: Ballot, signed: Signed<Grant>) -> Result<(), GateError> {
        self.check(from, ballot, &signed)?;
        let Some(certificate) = self.certificate(ballot) else { return Ok(()) };
        self.keep(ballot, certificate.with(signed, &self.electors.keys()));
        Ok(())
    }

    /// The certificate that the leader of `ballot` presents.
    pub(super) fn certificate(&self, ballot: Ballot) -> Option<ElectionCertificate> {
        let known = self.lock().certificates.get(&(ballot.term, ballot.node)).cloned();
        if known.is_some() || ballot.node != self.me {
            return known;
        }
        // A sole voter sends no vote requests.
        self.start_candidacy(ballot, None);
        let grants: Vec<_> = {
            let table = self.lock();
            if table.term != ballot.term {
                return None;
            }
            table.grants.values().cloned().collect()
        };
        let certificate = ElectionCertificate::of(grants);
        self.keep(ballot, certificate.clone());
        Some(certificate)
    }

    /// Combines the log's memberships with the roster and any operator override.
    pub(super) fn electorate(
        &self,
        mut memberships: Vec<Vec<BTreeSet<NodeId>>>,
        membership: Option<u64>,
    ) -> Electorate {
        if let Some(voters) = self.electors.voters_override() {
            memberships = vec![vec![voters]];
        }
        memberships.retain(|sets| !sets.is_empty());
        if memberships.is_empty() {
            memberships.push(vec![self.electors.voters()]);
        }
        let joining = Some(NodeId(self.me)).filter(|me| self.electors.is_to_vote(*me));
        Electorate { keys: self.electors.keys(), memberships, membership }.with_next_membership(joining)
    }

    /// Verifies and stores the certificate for `ballot`.
    pub(super) fn verify_and_store(
        &self,
        ballot: Ballot,
        certificate: ElectionCertificate,
        electorate: &Electorate,
    ) -> Result<(), CertificateError> {
        let elected = certificate.verify(self.cluster, electorate)?;
        if elected != (Elected { term: ballot.term, leader: NodeId(ballot.node) }) {
            return Err(CertificateError::Mixed);
        }
        self.keep(ballot, certificate);
        Ok(())
    }

    fn keep(&self, ballot: Ballot, certificate: ElectionCertificate) {
        let newest = {
            let mut table = self.lock();
            table.certificates.insert((ballot.term, ballot.node), certificate.clone());
            while table.certificates.len() > ELECTIONS_MAX {
                table.certificates.pop_first();
            }
            table.certificates.last_key_value().map(|(key, _)| *key)
        };
        if newest != Some((ballot.term, ballot.node)) {
            return;
        }
        let kept: StoredCertificate = (ballot.term, ballot.node, certificate);
        let Ok(bytes) = codec::encode(&kept, super::META_BYTES_MAX) else { return };
        // If this write is lost, the leader resends the certificate after a restart.
        self.flusher.keep(Op::Put(Tree::Meta, CERTIFICATE_KEY.to_vec(), bytes), "the election certificate");
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
