//! A node's signed statement of the newest mesh version that it can read. Raising the version needs one from
//! each member.

use crate::codec::versions::MeshVersion;
use crate::id::NodeId;
use crate::sign::Statement;
use crate::time::Span;
use serde::{Deserialize, Serialize};

/// A node's consent to `version`. After giving it, the node cannot be downgraded to a release that does not
/// read that version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readiness {
    pub node: NodeId,
    /// The newest version that it reads.
    pub version: MeshVersion,
    /// Its last applied index, so that old statements can be rejected.
    pub applied: u64,
}

impl Statement for Readiness {
    const CONTEXT: &'static str = "stead readiness v1";
    const BYTES_MAX: usize = 40;
}

/// When a node agrees to a higher version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadyWhen {
    /// The highest version to agree to. An operator may lower it.
    pub version_max: MeshVersion,
    /// The uptime required first. Until then the server can be downgraded to the previous release.
    pub up_for: Span,
}

impl ReadyWhen {
    /// What applies to an agent whose store has had `incarnation` starts before. A new node has no older release to go back to, so
    /// it agrees at once, unless the operator has set something else.
    #[must_use]
    pub fn at_start(self, incarnation: u64) -> Self {
        let is_new = incarnation == 0 && self == Self::default();
        if is_new { Self { up_for: Span::ZERO, ..self } } else { self }
    }
}

impl Default for ReadyWhen {
    fn default() -> Self {
        Self { version_max: MeshVersion::NEWEST, up_for: Span::from_ms(600_000) }
    }
}
