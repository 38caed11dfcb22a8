//! Configuration files that are part of the site, and their rollout to one server after another.

pub(crate) mod planner;
pub mod spec;
mod state;

use crate::features::configuration::spec::Tree;
use crate::id::{Digest, NodeId};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use serde::{Deserialize, Serialize};

/// How far one directory of configuration files has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// The last version that worked on all servers; at first no files.
    pub stable: Arc<Tree>,
    /// The version to which the other fields refer.
    pub digest: Digest,
    /// The servers on which it works.
    pub accepted: BTreeSet<NodeId>,
    pub trying: Option<NodeId>,
    /// The name of the server on which it failed, and why.
    pub failure: Option<(String, String)>,
}

/// The version of some configuration files that a server has last installed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigurationSeen {
    pub digest: Digest,
    /// `None` if it works.
    pub problem: Option<String>,
}
