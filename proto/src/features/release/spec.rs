//! `[release]`.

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
}
