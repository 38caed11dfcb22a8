//! Backups: when a server makes one, when it proves one, and what it reports.
//!
//! **Invariant.** A server *fetches* its dumps, and is the only writer of its repository. A hostile server can
//! therefore send a bad dump, but cannot delete or damage a snapshot on another, nor date one before the newest.
//!
//! Deliberately absent: a repository that accepts files from peers. In restic's format, one added index file makes
//! all snapshots unreadable.

mod archive;
mod dating;
mod ledger;
pub(crate) mod observed;
pub mod offsite;
pub(crate) mod planner;
mod set_aside;
pub mod spec;
mod state;
mod thinning;

pub use crate::features::database::Fetch;
pub use archive::{Archive, Piece};
pub use dating::{AGE_TOLERATED, date_of};
pub use ledger::{Ledger, OtherProof, Run, has_shrunk, newest, time_allowed_ms};
pub use set_aside::{SetAside, expired_archives, spare_archives};
pub use thinning::{Obstacle, expendable, is_usual_size, spare, spare_first};

use crate::codec::versions::is_default;
use crate::id::NodeId;
use alloc::{collections::BTreeMap, string::String};
use serde::{Deserialize, Serialize};

/// A complete dump in a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Restic's short ID.
    pub id: String,
    /// It has all that was written until then, by the clock of the server that stores it.
    pub unix_ms: u64,
    /// Before compression.
    pub bytes: u64,
    /// The name of the server that was dumped.
    pub from: String,
}

/// An operator's last request for a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRequest {
    /// Its log index; 0 if there was none.
    pub index: u64,
    pub prove: bool,
}

/// One backup on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSeen {
    pub step: BackupStep,
    /// How much of the dump the step has passed on.
    pub step_bytes: u64,
    pub newest: Option<Snapshot>,
    pub snapshots: u32,
    /// The time of the last snapshot that was restored.
    pub proven_unix_ms: Option<u64>,
    /// The index of the last request that it has carried out.
    pub answered: u64,
    /// What is wrong and what to do. It completes a sentence that begins with the server's name.
    pub problem: Option<String>,
    /// Whether the problem is worth an incident. One failed dump is not: a takeover interrupts it.
    pub is_lasting: bool,
    /// The database can be restored to any moment between these two.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restorable_unix_ms: Option<[u64; 2]>,
    /// When it has last restored a snapshot of each server that proves none itself.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proven_of: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupStep {
    #[default]
    Idle,
    Dumping,
    /// To the locations outside the mesh.
    Copying,
    Checking,
    Restoring,
    Pruning,
}

impl BackupStep {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Dumping => "dumping",
            Self::Copying => "copying",
            Self::Checking => "checking",
            Self::Restoring => "restoring",
            Self::Pruning => "pruning",
        }
    }
}
