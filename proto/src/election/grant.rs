//! A grant: one voter's signed vote for one candidate in one term.
//!
//! **Invariant.** It is signed only after that vote is durable, so a voter never signs two candidates of one
//! term, not even across a crash.

use super::LogPosition;
use crate::id::NodeId;
use crate::limits::GRANT_BYTES_MAX;
use crate::sign::Statement;
use serde::{Deserialize, Serialize};

/// One vote. The signature binds it to the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub term: u64,
    pub candidate: NodeId,
    /// The candidate's last log entry.
    pub last: Option<LogPosition>,
    /// The log index of the voter's membership: a candidate with a log as new as the voter's has it, too.
    pub membership: Option<u64>,
    /// The grant must be signed with this node's key.
    pub voter: NodeId,
}

impl Statement for Grant {
    const CONTEXT: &'static str = "stead vote grant v1";
    const BYTES_MAX: usize = GRANT_BYTES_MAX;
}
