//! The ways in which an endpoint moves.

use crate::dns::Dns;
use crate::floating_ip::FloatingIp;
use crate::id::Name;
use alloc::{string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// How an endpoint is moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Driver {
    /// An address on the uplink, announced by ARP or neighbour advertisement.
    Vip,
    /// A command that the operator supplies: `COMMAND… claim|release ENDPOINT ADDRESS EPOCH`.
    ///
    /// The next holder's `claim` does not wait for a `release`. The command must be idempotent, and its
    /// provider must refuse an epoch (`PLAN.RANK`, two numbers) lower than one that it has seen.
    Exec(Vec<String>),
    /// The records of its host at a DNS service; visitors come to the holder's own address.
    Dns(Dns),
    /// A provider routes the address to the holder.
    FloatingIp(FloatingIp),
    /// This service is a job, which connects the holder to a tunnel's provider.
    Tunnel(Name),
}

impl Driver {
    /// Whether a DNS service or a provider must be told where visitors go.
    #[must_use]
    pub const fn is_routed(&self) -> bool {
        matches!(self, Self::Dns(_) | Self::FloatingIp(_))
    }

    /// Whether the holder keeps the endpoint when its driver changes to `next`.
    #[must_use]
    pub fn keeps_holder_with(&self, next: &Self) -> bool {
        match (self, next) {
            (Self::Dns(_), Self::Dns(_)) => true,
            (Self::Vip | Self::Exec(_) | Self::Dns(_) | Self::FloatingIp(_) | Self::Tunnel(_), _) => {
                self == next
            }
        }
    }
}
