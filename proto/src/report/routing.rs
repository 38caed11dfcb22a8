//! How visitors are routed to the holder of an endpoint where that is done outside of the mesh: by a DNS service, or by the provider of a
//! floating IP.

use crate::id::Name;
use crate::plan::Epoch;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// What one node says of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingSeen {
    /// Which endpoint.
    pub endpoint: Name,
    /// The epoch under which the node took it, if it holds it.
    pub epoch: Option<Epoch>,
    /// How far the change is.
    pub progress: Progress,
}

/// How far a change is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The node does not hold the endpoint, and could route visitors to itself.
    Ready,
    /// The change is requested, and not complete.
    Pending,
    /// New visitors reach the node: every name server of the zone returns its address, or the provider routes the floating IP to it.
    Active {
        /// Since when, in milliseconds since 1970.
        since_unix_ms: u64,
        /// The time from the takeover until then, in milliseconds.
        took_ms: u64,
        /// Until when resolvers may still return the former holder's address, in milliseconds since 1970.
        old_until_unix_ms: u64,
    },
    /// The service or the provider fails for this node, with the reason; it may work for another one. The node retries.
    Unable(String),
    /// Something that would fail on every node, with the reason. The node retries.
    Blocked(String),
}
