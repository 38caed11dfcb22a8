//! The state of routing visitors to an endpoint's holder through a DNS service or the provider of a floating
//! IP.

use crate::codec::versions::is_default;
use crate::id::Name;
use crate::plan::Epoch;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// One node's routing state for one endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingSeen {
    pub endpoint: Name,
    /// The epoch of the takeover, if the node is the holder.
    pub epoch: Option<Epoch>,
    pub progress: Progress,
    /// Whether the name points to the holder's own address, because the provider does not route the floating IP.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_fallback: bool,
}

/// The progress of a routing change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The node does not hold the endpoint, and could route visitors to itself.
    Ready,
    /// The change is requested, and not complete.
    Pending,
    /// New visitors reach the node: every name server of the zone returns its address, or the provider routes the floating IP to it.
    Active {
        since_unix_ms: u64,
        /// The time from the takeover until the change was active.
        took_ms: u64,
        /// Until when resolvers may still return the former holder's address.
        old_until_unix_ms: u64,
    },
    /// The service or the provider fails for this node, with the reason; it may work for another one. The node retries.
    Unable(String),
    /// A failure that another holder would not mend, with the reason. The node retries.
    Blocked(String),
}
