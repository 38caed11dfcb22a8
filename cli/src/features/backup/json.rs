//! The site's backups in `status` and `backup`.

use crate::json::word_enums;
use serde::Serialize;

/// One backup on one of the nodes that make it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// Its name in site.toml.
    pub name: String,
    /// The node's name.
    pub node: String,
    pub state: BackupState,
    /// `idle`, `dumping`, `copying`, `checking`, `restoring` or `pruning`.
    pub step: &'static str,
    /// How much of a dump that step has passed on.
    pub step_bytes: u64,
    /// How many snapshots the node has.
    pub count: u32,
    /// The newest of them.
    pub newest: Option<Snapshot>,
    /// The time of the last snapshot of the node that it, or another node for it, has restored as a proof.
    pub proven_unix_ms: Option<u64>,
    /// With `point_in_time`: the database can be restored to any moment between these two.
    pub restorable_unix_ms: Option<[u64; 2]>,
    /// What is wrong and what to do about it.
    pub problem: Option<String>,
}

/// One complete dump.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Snapshot {
    /// Its ID for `stead backup restore` and for restic.
    pub id: String,
    /// The node that stores it.
    pub node: String,
    /// The node whose copy of the database was dumped.
    pub from: String,
    /// It has all that was written until then. An offsite set has the time of its oldest dump.
    pub unix_ms: u64,
    /// Its size before compression.
    pub bytes: u64,
}

word_enums! {
    /// Whether a node makes a backup.
    pub enum BackupState {
        Ok = "ok",
        Failing = "failing",
        /// There is no snapshot yet.
        Pending = "pending",
        /// There is no recent report.
        Unknown = "unknown",
    }
}
