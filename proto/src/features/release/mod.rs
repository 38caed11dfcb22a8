//! The site's release: the files, packages, units and images without which a server cannot run it.
//!
//! Each server lists its own, and compares that with the listing of the *reference*, which is the holder. A *sync* brings one
//! server's release to the others, one after another.
//!
//! **Invariant.** A server installs only a listing that an admin's order names, or one that differs from such a listing in what the site
//! lets follow. Contents and their digests pass only between servers: reports and the log have names, and digests of whole listings, which include a secret salt.

pub(crate) mod check;
pub mod following;
mod history;
pub mod listing;
mod newer;
pub(crate) mod observed;
pub(crate) mod planner;
pub mod rehearsal;
pub mod scope;
pub mod signature;
pub mod spec;
mod state;
pub mod steps;
#[cfg(test)]
mod tests;
pub mod verdict;

use crate::codec::versions::{MeshVersion, is_default};
use crate::id::{Digest, NodeId};
use crate::report::Report;
use crate::site::Site;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use listing::{Blob, Difference, Listing};
use scope::Scope;
use serde::{Deserialize, Serialize};

pub use check::is_read_by_root;
pub use state::Duty;

/// The first version whose site has a release.
pub const SINCE: MeshVersion = MeshVersion(12);
/// The first version whose listings have [`listing::Fidelity::Full`].
const FULL_SINCE: MeshVersion = MeshVersion(19);
/// The first version that keeps earlier releases, and in which a release can follow and be rehearsed.
pub const FOLLOW_SINCE: MeshVersion = MeshVersion(21);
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
    /// The approved release and those before it, the oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kept: Vec<Kept>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub had: BTreeMap<NodeId, Had>,
    /// A day since 1970, and how many releases began to follow on it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub followed: (u64, u16),
    /// The log index of an operator's last request for a rehearsal.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rehearse: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    pub release: Stored,
    pub from: NodeId,
    pub unix_ms: u64,
}

/// The release with which a server's last sync has ended well.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Had {
    pub index: u64,
    pub fingerprint: Digest,
}

/// A release of which the source has made a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The log index of its order.
    pub index: u64,
    /// What the admin has signed, unless it has a basis.
    pub fingerprint: Digest,
    /// Only the source's word.
    pub listing: Blob,
    /// If it has followed by itself.
    #[serde(default, skip_serializing_if = "is_default")]
    pub basis: Option<Basis>,
}

/// The signed release against which another one is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    pub fingerprint: Digest,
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
    #[serde(default, skip_serializing_if = "is_default")]
    pub origin: Origin,
    /// The only servers that may get a turn; empty for all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub on: BTreeSet<NodeId>,
    /// When it began.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unix_ms: u64,
    /// How many syncs of the same release have failed just before.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failures: u8,
}

/// Where the release of a sync comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// An admin has signed that of the source.
    #[default]
    Signed,
    Followed(Basis),
    /// The servers have stored it before, so the sync has no source.
    Kept(Stored),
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
    #[serde(default, skip_serializing_if = "is_default")]
    pub own: OwnSeen,
    #[serde(default, skip_serializing_if = "is_default")]
    pub rehearsal: Option<RehearsalSeen>,
}

/// A server's release beside the one that it had after its last sync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnSeen {
    pub change: Option<Change>,
    pub wish: Option<Wish>,
    /// Whether its store lacks a part of the approved release, although the log says that it has that.
    pub lacks_copy: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// When the server first noticed a difference.
    pub since_unix_ms: u64,
    /// Whether it served the site when it noticed the last one.
    pub was_holder: bool,
    /// A [`following::Hindrance`]; `None` if the change is about to follow.
    pub waits: Option<String>,
}

/// A server asks for a sync: of the approved release to itself, or of its own to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wish {
    /// The log index of the last sync, so that a wish is granted only once.
    pub after: u64,
    pub fingerprint: Digest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsalSeen {
    pub is_running: bool,
    /// The log index of the last request that it has carried out.
    pub answered: u64,
    pub last: Option<Rehearsed>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsed {
    pub fingerprint: Digest,
    pub unix_ms: u64,
    pub failure: Option<String>,
    /// In a row, with this release.
    pub failures: u8,
    /// What has gone wrong beside pages that worked. `None` unless that was checked.
    #[serde(default, skip_serializing_if = "is_default")]
    pub job_faults: Option<Vec<JobFault>>,
}

/// Each has the name of a unit, or `container NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobFault {
    /// It did not start, or did not keep running.
    Failed(String),
    /// It did not stop within its time. A move would wait that long, and then cut its work off.
    Killed(String),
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
    /// One that an admin has ordered, and whose source has the turn.
    #[must_use]
    pub fn new(index: u64, from: NodeId, fingerprint: Digest) -> Self {
        let (endings, origin, on) = (BTreeMap::new(), Origin::Signed, BTreeSet::new());
        Self { index, from, fingerprint, turn: Some(from), endings, origin, on, unix_ms: 0, failures: 0 }
    }

    /// The server that has to store the release first.
    #[must_use]
    pub const fn source(&self) -> Option<NodeId> {
        if matches!(self.origin, Origin::Kept(_)) { None } else { Some(self.from) }
    }

    #[must_use]
    pub fn stored(&self) -> Option<Stored> {
        let basis = match self.origin {
            Origin::Signed => None,
            Origin::Followed(basis) => Some(basis),
            Origin::Kept(release) => return Some(release),
        };
        let Ending::Stored(listing) = *self.endings.get(&self.from)? else { return None };
        Some(Stored { index: self.index, fingerprint: self.fingerprint, listing, basis })
    }
}

impl Stored {
    /// Whether this is its listing, and has nothing but what the site names. One that has followed must also pass [`signature`].
    #[must_use]
    pub fn permits(&self, scope: &Scope, listing: &Listing) -> bool {
        listing.fingerprint() == self.fingerprint && listing.fits(scope)
    }

    #[must_use]
    pub const fn is_signed(&self) -> bool {
        self.basis.is_none()
    }

    /// Itself, or its basis.
    #[must_use]
    pub fn signed(&self) -> Basis {
        self.basis.unwrap_or(Basis { fingerprint: self.fingerprint, listing: self.listing })
    }
}

impl Site {
    #[must_use]
    pub fn follows(&self) -> bool {
        self.release.as_ref().is_some_and(|release| release.follow.is_some())
    }

    #[must_use]
    pub fn rehearses(&self) -> bool {
        self.release.as_ref().is_some_and(|release| release.rehearses)
    }
}

impl Report {
    #[must_use]
    pub fn release(&self) -> Option<&ReleaseSeen> {
        self.upkeep.as_ref()?.release.as_deref()
    }

    #[must_use]
    pub fn release_change(&self) -> Option<&Change> {
        self.release()?.own.change.as_ref()
    }

    #[must_use]
    pub fn release_wish(&self) -> Option<Wish> {
        self.release()?.own.wish
    }
}
