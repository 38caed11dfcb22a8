//! `stead sync` as JSON.

use crate::json::{Document, word_enums};
use serde::Serialize;

/// `sync`: the release of each server, beside that of the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Releases {
    /// The source.
    pub(super) from: String,
    /// Whether a rebuilt server would get the source's release, whichever server it replaces.
    pub(super) approved: bool,
    pub(super) servers: Vec<Server>,
    /// Whether the sync could not begin, or has failed on a server.
    #[serde(skip)]
    pub(super) has_failed: bool,
    /// Whether the standbys rehearse each release.
    #[serde(skip)]
    pub(super) is_rehearsed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Server {
    pub(super) node: String,
    pub(super) state: ReleaseState,
    /// `null` if it is not known.
    pub(super) fingerprint: Option<String>,
    /// The first 1,000.
    pub(super) differences: Vec<Difference>,
    /// How many there are in all.
    pub(super) difference_count: u32,
    /// In words that follow the server's name.
    pub(super) problem: Option<String>,
    /// What this command has done there; `null` if nothing.
    pub(super) result: Option<SyncResult>,
    /// Why it has failed.
    pub(super) failure: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Difference {
    /// A path, `package NAME`, `unit NAME` or `image NAME`. A directory ends with `/`, and stands for its content.
    pub(super) name: String,
    /// `missing`, `extra`, `changed`, `newer` (than on the source), or `rights` (the owner or the mode).
    pub(super) kind: &'static str,
}

impl Document for Releases {
    const KIND: &'static str = "sync";
}

word_enums! {
    /// The release of a server, compared with that of the source.
    pub(super) enum ReleaseState {
        Same = "same",
        Differs = "differs",
        /// The server has a `problem`.
        Unknown = "unknown",
    }
}

word_enums! {
    /// How a sync has ended on one server.
    pub(super) enum SyncResult {
        Installed = "installed",
        /// The server is a standby that fetches no pages.
        InstalledUntested = "installed-untested",
        Failed = "failed",
    }
}
