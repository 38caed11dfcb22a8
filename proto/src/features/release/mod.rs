//! The site's release: the files, packages, units and images without which a server cannot run it.
//!
//! Each server lists its own, and compares that with the listing of the *reference*, which is the holder. A *sync* brings one
//! server's release to the others, one after another.
//!
//! **Invariant.** A server installs only a listing that an admin's order names. Contents and their digests pass only between
//! servers: reports and the log have names, and digests of whole listings, which include a secret salt.

pub(crate) mod check;
pub mod listing;
pub(crate) mod observed;
pub(crate) mod planner;
pub mod scope;
pub mod spec;
mod state;
pub mod steps;
#[cfg(test)]
mod tests;
pub mod verdict;

use crate::codec::versions::MeshVersion;
use crate::id::{Digest, NodeId};
use crate::report::Report;
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use listing::{Blob, Difference, Listing};
use scope::Scope;
use serde::{Deserialize, Serialize};

pub use state::Duty;

/// The first version whose site has a release.
pub const SINCE: MeshVersion = MeshVersion(12);
/// The first version whose listings have [`listing::Fidelity::Full`].
const FULL_SINCE: MeshVersion = MeshVersion(19);
/// The name of the part of a status that tells what a listing lacks.
pub const PART: &str = "release";
/// The time that a deployment may take from one server to the next.
const DEPLOYMENT_MS: u32 = 120_000;

/// The replicated part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Releases {
    /// The last release that has worked on a second server. A rebuilt server gets it.
    pub approved: Option<Stored>,
    /// The last sync.
    pub sync: Option<SyncRecord>,
}

/// A release of which the source has made a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The log index of its order.
    pub index: u64,
    /// What the admin has signed.
    pub fingerprint: Digest,
    /// Only the source's word.
    pub listing: Blob,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncRecord {
    /// The log index of its order.
    pub index: u64,
    pub from: NodeId,
    pub fingerprint: Digest,
    /// The server that is at work. `from` is the first; `None` after the last one, or after a failure.
    pub turn: Option<NodeId>,
    pub endings: BTreeMap<NodeId, Ending>,
}

/// How the turn of one server has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The source has stored its release, with this listing.
    Stored(Blob),
    /// The server had that release already.
    Same,
    /// It has installed it, and its pages work.
    Tested,
    /// The same on a standby that fetches no pages.
    Untested,
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    Storing,
    /// In percent.
    Fetching(u8),
    Installing,
    Testing,
    Undoing,
    Ended(Ending),
}

/// What a server reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseSeen {
    /// With the reference, and with only the first few differences.
    pub comparison: Option<Comparison>,
    /// For how long that has found a difference or a problem.
    pub wrong_ms: u32,
    /// Its part in the order with this log index.
    pub sync: Option<(u64, Progress)>,
}

/// One server's release beside that of another, or beside itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub fingerprint: Digest,
    pub other: NodeId,
    pub other_fingerprint: Digest,
    /// The first of them.
    pub differences: Vec<Difference>,
    /// How many there are in all.
    pub count: u32,
    /// Why it cannot compare, or why its release cannot be the site's. Follows the server's name in a sentence.
    pub problem: Option<String>,
}

impl Comparison {
    #[must_use]
    pub const fn is_same(&self) -> bool {
        self.count == 0 && self.problem.is_none()
    }

    /// What is wrong, in words that follow the server's name. `other` is the name of the other server.
    #[must_use]
    pub fn describe(&self, other: &str) -> Option<String> {
        let named =
            Vec::from_iter(self.differences.iter().take(observed::REPORTED_MAX).map(|it| format!("{it}")));
        let more = self.count.saturating_sub(u32::try_from(named.len()).unwrap_or(u32::MAX));
        let more = if more > 0 { format!(", and {more} more") } else { String::new() };
        let differs = || format!("has another release than {other}: {}{more}", named.join(", "));
        self.problem.clone().or_else(|| (self.count > 0).then(differs))
    }
}

impl ReleaseSeen {
    /// Whether something has been wrong for longer than a deployment takes.
    #[must_use]
    pub const fn needs_operator(&self) -> bool {
        self.wrong_ms >= DEPLOYMENT_MS
    }

    /// Whether its files are being replaced, or not yet known to work.
    #[must_use]
    pub const fn is_changing(&self) -> bool {
        matches!(self.sync, Some((_, Progress::Installing | Progress::Testing | Progress::Undoing)))
    }

    /// Its part in the order with this log index.
    #[must_use]
    pub fn progress(&self, index: u64) -> Option<&Progress> {
        self.sync.as_ref().filter(|(of, _)| *of == index).map(|(_, progress)| progress)
    }
}

impl SyncRecord {
    #[must_use]
    pub fn stored(&self) -> Option<Stored> {
        let Ending::Stored(listing) = *self.endings.get(&self.from)? else { return None };
        Some(Stored { index: self.index, fingerprint: self.fingerprint, listing })
    }
}

impl Stored {
    /// Whether the admin has signed this listing, and it has nothing but what the site names.
    #[must_use]
    pub fn permits(&self, scope: &Scope, listing: &Listing) -> bool {
        listing.fingerprint() == self.fingerprint && listing.fits(scope)
    }
}

impl Report {
    #[must_use]
    pub fn release(&self) -> Option<&ReleaseSeen> {
        self.upkeep.as_ref()?.release.as_deref()
    }
}
