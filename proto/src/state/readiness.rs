//! Which mesh version a node reads, by its own signed word: what raising the version of a mesh takes of each member.

use crate::codec::versions::MeshVersion;
use crate::id::NodeId;
use crate::sign::Statement;
use crate::time::Span;
use serde::{Deserialize, Serialize};

/// A node's word that the mesh may write in `version`: from then on it cannot go back to a release that does not read that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readiness {
    /// Who says so.
    pub node: NodeId,
    /// The newest version that it reads.
    pub version: MeshVersion,
    /// The last entry that it had applied: an old word does not count.
    pub applied: u64,
}

impl Statement for Readiness {
    const CONTEXT: &'static str = "stead readiness v1";
    const BYTES_MAX: usize = 40;
}

/// When a node agrees to a higher version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadyWhen {
    /// Up to which version; an operator may hold it back.
    pub version_max: MeshVersion,
    /// After how long without a restart: until then a server can go back to the release before.
    pub up_for: Span,
}

impl Default for ReadyWhen {
    fn default() -> Self {
        Self { version_max: MeshVersion::NEWEST, up_for: Span::from_ms(600_000) }
    }
}
