//! Servers of two releases in one simulated mesh.
//!
//! Deliberately absent: the code of the older release. Its servers only keep the mesh version down.

use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::NodeId;
use stead_proto::readiness::ReadyWhen;
use stead_proto::time::Span;

/// The releases of a run. Every second server runs the older one until its first restart, so the version rises at a varying
/// point of a run, or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Releases {
    /// The newest mesh version that the older release reads.
    older: MeshVersion,
}

impl Releases {
    /// All servers run this release.
    pub const NEWEST: Self = Self { older: MeshVersion::NEWEST };

    /// Half of all seeds mix the two newest versions, as the next upgrade will. A quarter has only the newest, and a quarter mixes
    /// it with the first.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        match seed % 4 {
            0 => Self::NEWEST,
            1 | 2 => Self { older: MeshVersion(MeshVersion::NEWEST.0 - 1) },
            _ => Self { older: MeshVersion::default() },
        }
    }

    /// When the agent of this start number agrees to a higher mesh version.
    #[must_use]
    pub fn ready_when(self, node: NodeId, life: u64) -> ReadyWhen {
        let is_old = life <= 1 && node.0.is_multiple_of(2);
        let version_max = if is_old { self.older } else { MeshVersion::NEWEST };
        ReadyWhen { version_max, up_for: Span::from_ms(10_000) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_mix_the_newest_version_with_the_previous_and_the_first() {
        let newest = MeshVersion::NEWEST.0;
        let reads = |seed, node, life| Releases::of_seed(seed).ready_when(NodeId(node), life).version_max.0;
        assert_eq!([4, 5, 6, 7].map(|seed| reads(seed, 2, 1)), [newest, newest - 1, newest - 1, 1]);
        assert_eq!([reads(5, 1, 1), reads(5, 2, 2)], [newest; 2]);
    }
}
