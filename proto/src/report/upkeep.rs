//! What a node reports about rebuilds, configuration files, a full disk and locks at providers.

use crate::codec::versions::is_default;
use crate::host::baseline::Digest;
use crate::id::{Name, NodeId, PublicKey};
use alloc::{collections::BTreeMap, string::String};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpkeepSeen {
    /// The servers that a provider has locked, each with that provider's name.
    pub locked: BTreeMap<NodeId, String>,
    pub rebuild: Option<RebuildSeen>,
    pub configuration: BTreeMap<Name, ConfigurationSeen>,
    /// During an absence: for how long the disk of the agent, of a database or of the site's files has been full.
    #[serde(default, skip_serializing_if = "is_default")]
    pub full_ms: Option<u32>,
}

/// The part of the builder or of the new server in a rebuild.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildSeen {
    pub epoch: u64,
    /// The public key of the builder's ticket.
    pub ticket: Option<PublicKey>,
    /// The builder has created the machine, or the new server has its secrets.
    pub is_done: bool,
    /// Why the last attempt failed.
    pub problem: Option<String>,
}

/// The version of some configuration files that a server has last installed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigurationSeen {
    pub digest: Digest,
    /// `None` if it works.
    pub problem: Option<String>,
}
