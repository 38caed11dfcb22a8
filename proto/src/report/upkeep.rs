//! What a node reports about rebuilds, configuration files, a full disk, locks at providers, pings, its release, logins, and what
//! went wrong in moves.

use crate::codec::versions::is_default;
pub use crate::features::configuration::ConfigurationSeen;
pub use crate::features::rebuild::RebuildSeen;
use crate::features::release::ReleaseSeen;
use crate::id::{Name, NodeId};
use alloc::{boxed::Box, collections::BTreeMap, string::String};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpkeepSeen {
    /// The servers that a provider has locked, each with that provider's name.
    pub locked: BTreeMap<NodeId, String>,
    pub rebuild: Option<RebuildSeen>,
    pub configuration: BTreeMap<Name, ConfigurationSeen>,
    /// For how long the disk of the agent, of a database or of the site's files has been full.
    #[serde(default, skip_serializing_if = "is_default")]
    pub full_ms: Option<u32>,
    /// On the server that pings the outside monitors: why the last ping of each has failed, if it has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pings: BTreeMap<Name, Option<String>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub release: Option<Box<ReleaseSeen>>,
    /// By endpoint: the last move that this node has called off since it took over. Or else the move by which it took
    /// over, if the last holder has not finished that.
    #[serde(default, skip_serializing_if = "is_default")]
    pub called_off: BTreeMap<Name, CalledOff>,
    /// By service: how its job has failed when a move last started or stopped it on this node. The text follows the job's name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed_in_move: BTreeMap<Name, String>,
    /// The last login with an operator's key. It is looked for only while an incident has no answer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub login_unix_ms: Option<u64>,
    /// The runs of cron that were due during a recent move to this node. The text follows the node's name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped_cron: Option<String>,
}

/// A move that would have lost data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalledOff {
    /// The log index of the operator's order.
    pub order: u64,
    /// What is wrong, and what to do.
    pub why: String,
}
