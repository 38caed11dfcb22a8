//! Gives up the earlier releases before the disk fills. They only serve to go back, and the site needs the room more.
//!
//! **Invariant.** The approved release and the last signed one stay. A rebuilt server needs the first, and a break-in the second.

use std::path::Path;
use std::time::Duration;

use stead_proto::features::release::{Releases, Stored};

use crate::base::disk;

const CHECK_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Enough,
    /// Less is free than backups and copies leave for the site.
    Tight,
}

impl Room {
    pub(super) fn on(directory: &Path) -> Self {
        if disk::is_tight(directory) { Self::Tight } else { Self::Enough }
    }

    pub(super) async fn until_changed(self, directory: &Path) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if Self::on(directory) != self {
                return;
            }
        }
    }

    pub(super) fn releases_to_keep(self, releases: &Releases) -> Vec<Stored> {
        let mut kept = Vec::from_iter(releases.kept.iter().map(|kept| kept.release));
        if self == Self::Tight {
            kept = Vec::from_iter(kept.into_iter().rfind(|release| release.is_signed()));
        }
        if let Some(approved) = releases.approved
            && !kept.contains(&approved)
        {
            kept.push(approved);
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::release::listing::Blob;
    use stead_proto::features::release::{Basis, Kept};
    use stead_proto::id::NodeId;

    #[test]
    fn on_a_tight_disk_only_the_approved_and_the_last_signed_release_stay() {
        let listing = Blob { digest: [0; 32], bytes: 1 };
        let signed = |index| Stored { index, fingerprint: [0; 32], listing, basis: None };
        let followed =
            |index| Stored { basis: Some(Basis { fingerprint: [0; 32], listing }), ..signed(index) };
        let all = [signed(1), signed(2), followed(3), followed(4)];
        let kept = all.map(|release| Kept { release, from: NodeId(1), unix_ms: 0 }).into();
        let releases = Releases { kept, approved: Some(followed(4)), ..Releases::default() };
        assert_eq!(Room::Enough.releases_to_keep(&releases), all);
        assert_eq!(Room::Tight.releases_to_keep(&releases), [signed(2), followed(4)]);
    }
}
