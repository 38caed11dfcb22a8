//! Servers of two releases in one simulated mesh.

use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::NodeId;
use stead_proto::readiness::ReadyWhen;
use stead_proto::time::Span;

/// When a server agrees to a higher mesh version. Every second server runs the previous release until its
/// first restart, so the version rises at a varying point of a run, or never.
#[must_use]
pub fn ready_when(node: NodeId, life: u64) -> ReadyWhen {
    let is_old = life <= 1 && node.0.is_multiple_of(2);
    let version_max = if is_old { MeshVersion::default() } else { MeshVersion::NEWEST };
    ReadyWhen { version_max, up_for: Span::from_ms(10_000) }
}
