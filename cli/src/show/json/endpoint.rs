//! Endpoints as JSON.

use super::{EndpointState, RoutingState};
use serde::Serialize;

/// One endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Endpoint {
    /// Its name in site.toml.
    pub name: String,
    /// The public address, or the host name with the `dns` driver.
    pub address: String,
    /// The ports that visitors use.
    pub ports: Vec<u16>,
    /// `vip`, `exec`, `dns`, `floating-ip` or `tunnel`.
    pub driver: &'static str,
    /// The services that have to be healthy on its holder.
    pub services: Vec<String>,
    /// How long the holder may serve without renewing. It changes if the lease follows the network.
    pub lease_ms: u32,
    pub state: EndpointState,
    /// The node that holds the lease.
    pub holder: Option<String>,
    /// The epoch of the lease: `plan.rank`.
    pub epoch: Option<String>,
    /// How many voters have promised it to the holder.
    pub promises: usize,
    /// How many voters there are.
    pub voters: usize,
    /// The nodes that report serving it; more than one is an emergency.
    pub serving: Vec<String>,
    /// The nodes in takeover order, the preferred holder first.
    pub plan: Vec<String>,
    /// The successor if the holder failed now; `null` if no node could take over.
    pub next: Option<String>,
    /// Driver errors, by node.
    pub troubles: Vec<Trouble>,
    /// How visitors are routed to the holder, if a DNS service or a provider does that.
    pub routing: Option<Routing>,
}

/// How a DNS service or a provider routes visitors to the holder of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Routing {
    pub state: RoutingState,
    /// Since when it is active.
    pub since_unix_ms: Option<u64>,
    /// The time from the takeover until then.
    pub took_ms: Option<u64>,
    /// Until when resolvers may still return the address of the last holder.
    pub old_until_unix_ms: Option<u64>,
    /// Why it failed.
    pub reason: Option<String>,
}

/// A driver error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Trouble {
    /// The reporting node.
    pub node: String,
    /// The error message.
    pub text: String,
}

/// What would happen if the holder of an endpoint were lost now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Takeover {
    /// The endpoint's name.
    pub endpoint: String,
    /// The node that would serve it, with healthy services and pages, a copy of the files, and a primary for each database; `null` if none would.
    pub by: Option<String>,
    /// Whether the application is stopped there, so that its health is only assumed.
    pub cold: bool,
}
