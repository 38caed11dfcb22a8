//! The roster: the members of the mesh and its operators.

use crate::id::{Name, NodeId, PublicKey};
pub use crate::text::bounded_text;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};

/// One node as the mesh knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Never reused.
    pub id: NodeId,
    pub name: Name,
    /// Its identity.
    pub key: PublicKey,
    pub role: Role,
    /// Hints for connecting. They do not identify the node.
    pub addresses: Vec<SocketAddr>,
    /// Whether it may hold an endpoint at the moment.
    pub standing: Standing,
}

impl Member {
    /// Whether `address`, in canonical form, is one of its registered addresses.
    #[must_use]
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|known| known.ip().to_canonical() == address)
    }
}

/// The role that an operator assigned to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Votes and may hold endpoints.
    Voter,
    /// Follows the log and may hold endpoints, but does not vote.
    Learner,
    /// Votes and never holds an endpoint.
    Witness,
}

impl Role {
    /// Whether the role includes a vote. The configuration determines whether the node votes *now*.
    #[must_use]
    pub const fn votes(self) -> bool {
        matches!(self, Self::Voter | Self::Witness)
    }

    /// Whether it may hold an endpoint.
    #[must_use]
    pub const fn serves(self) -> bool {
        matches!(self, Self::Voter | Self::Learner)
    }

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Witness => "witness",
        }
    }
}

/// Whether a node may hold an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    Active,
    /// Holds none until an operator undrains it.
    Drained,
    /// Readmitted after an isolation. Holds none until the probation ends.
    Probation {
        /// By the clocks of a majority of voters.
        until_unix_ms: u64,
        /// Its role afterwards.
        then: Role,
    },
}

/// A person with access to the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    pub name: Name,
    pub role: OperatorRole,
    /// The highest serial number applied for this key. A new order must exceed it.
    pub serial: u64,
}

/// An operator's permissions. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OperatorRole {
    /// Read-only access.
    Viewer,
    /// May also move, drain, isolate, run drills and test notifications.
    Caretaker,
    /// Full access.
    Admin,
}

impl OperatorRole {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Caretaker => "caretaker",
            Self::Admin => "admin",
        }
    }
}

/// How to reach and recognise a forwarder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    pub key: PublicKey,
    pub at: SocketAddr,
}
