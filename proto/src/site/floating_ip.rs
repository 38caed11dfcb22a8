//! Addresses that a provider routes to one of its servers, and to another one on request.

use crate::codec::versions::is_default;
use crate::dns::Dns;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// The provider of an address, and how to reach its API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingIp {
    /// The name of the provider: `hetzner`.
    pub service: String,
    /// The file with the token, on each server.
    pub token_file: String,
    /// The URL of the API, if it is not the public one.
    pub server: Option<String>,
    /// The DNS service of the endpoint's name. The name points to the holder itself while the provider cannot route the address to it.
    pub dns: Option<Dns>,
    /// The provider's region or zone, where its API needs one: `eu-central-1`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub region: Option<String>,
}

impl FloatingIp {
    /// Whether visitors arrive at the server's own address instead of this one, because the provider translates it on the way.
    #[must_use]
    pub fn is_translated(&self) -> bool {
        matches!(self.service.as_str(), "aws" | "digitalocean")
    }
}
