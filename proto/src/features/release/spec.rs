//! `[release]`.

use crate::codec::versions::is_default;
use crate::site::Reload;
use alloc::{collections::BTreeSet, string::String};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseSpec {
    /// Files and directories.
    pub paths: BTreeSet<String>,
    /// Absolute paths, and names at any depth. The last part may have one `*`.
    pub ignore: BTreeSet<String>,
    pub packages: BTreeSet<String>,
    /// With their suffixes.
    pub units: BTreeSet<String>,
    /// Docker's images.
    pub images: BTreeSet<String>,
    /// Runs after a sync has changed a server, and after it has undone that.
    pub reload: Option<Reload>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub follow: Option<Follow>,
    /// Whether the standbys try each release on a copy of their data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rehearses: bool,
}

/// What reaches the other servers without a signature, because only the application's accounts run or read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follow {
    pub paths: BTreeSet<String>,
    pub images: BTreeSet<String>,
    /// Absolute paths within `paths`. They may lead through links, or else have one `*` in their last part.
    pub except: BTreeSet<String>,
}
