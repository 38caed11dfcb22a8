//! openraft's type configuration, and the state machine interface.
//!
//! **Invariant.** Commands and outcomes are opaque bytes here.

use openraft::type_config::alias::WatchReceiverOf;
use openraft::{EmptyNode, EntryPayload};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_proto::limits::SNAPSHOT_BYTES_MAX;

/// A command of the mesh, encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Command(pub(crate) Vec<u8>);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// A command's encoded result; empty for other entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome(pub(crate) Vec<u8>);

/// An encoded [`super::wire::SnapshotImage`].
pub(crate) type Image = Vec<u8>;

/// What openraft passes around as a snapshot's data.
pub(super) struct NamedImage {
    /// The same on every node that receives the snapshot.
    pub(super) name: String,
    pub(super) bytes: Image,
}

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        D = Command,
        R = Outcome,
        NodeId = u64,
        Node = EmptyNode,
);

pub(super) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(super) type LogId = openraft::LogId<LeaderId>;
pub(super) type Vote = openraft::Vote<LeaderId>;
pub(super) type Membership = openraft::Membership<u64, EmptyNode>;
pub(super) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(super) type Entry = openraft::Entry<LeaderId, EntryPayload<Command, Membership>>;
pub(super) type Snapshot = openraft::Snapshot<LeaderId, Membership, NamedImage>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(super) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(super) type Watch<T> = WatchReceiverOf<TypeConfig, T>;

/// The state's size limit, which leaves space in a snapshot for the membership and framing.
pub const STATE_BYTES_MAX: usize = SNAPSHOT_BYTES_MAX - 64 * 1024;

/// The target membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
}

/// Why a snapshot does not fit a [`Replica`].
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error(transparent)]
    Unreadable(#[from] stead_proto::codec::CodecError),
    #[error("the snapshot belongs to another mesh")]
    OtherMesh,
    #[error("the snapshot's state is at entry {applied}, but its last entry is {index}")]
    Ahead { applied: u64, index: u64 },
}

/// The replicated state machine.
///
/// The same commands in the same order must give the same state on all nodes. No method may block.
pub trait Replica: Send + 'static {
    /// Applies one committed command and returns its outcome.
    fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8>;

    /// Whether this command forces a checkpoint, from which a diverged node can reload. Called before the
    /// command is applied; all nodes must return the same value.
    fn forces_checkpoint(&self, _command: &[u8]) -> bool {
        false
    }

    /// The target membership after these (index, command) pairs, skipping those already applied. `None`
    /// leaves the choice to the leader. Must not change the state.
    fn wanted(&self, _commands: &[(u64, &[u8])]) -> Option<Wanted> {
        None
    }

    /// The whole state, at most [`STATE_BYTES_MAX`] long.
    fn snapshot(&self) -> Vec<u8>;

    /// Checks that [`Replica::restore`] would accept these bytes. Called before a peer's snapshot is
    /// installed, because openraft cannot continue after an invalid one.
    ///
    /// # Errors
    /// Why the bytes are invalid.
    fn check(&self, _index: u64, _bytes: &[u8]) -> Result<(), ReplicaError> {
        Ok(())
    }

    /// Replaces the whole state by one that [`Replica::snapshot`] wrote after applying entry `index`.
    ///
    /// # Errors
    /// Why the bytes are invalid. The state must then be unchanged.
    fn restore(&mut self, index: u64, bytes: &[u8]) -> Result<(), ReplicaError>;

    /// Restores an earlier state and applies these (index, command) pairs to it.
    ///
    /// # Errors
    /// As [`Replica::restore`].
    fn replay(&mut self, index: u64, bytes: &[u8], commands: &[(u64, Vec<u8>)]) -> Result<(), ReplicaError> {
        self.restore(index, bytes)?;
        for (index, command) in commands {
            self.apply(*index, command);
        }
        Ok(())
    }
}

/// The replicated state, shared with the code that checks snapshots before installation.
#[derive(Clone)]
pub(super) struct SharedReplica(Arc<Mutex<Box<dyn Replica>>>);

impl SharedReplica {
    pub(super) fn new(replica: impl Replica) -> Self {
        Self(Arc::new(Mutex::new(Box::new(replica))))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Box<dyn Replica>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
