//! Rebuilds: a new machine replaces a server that is lost, isolated or full, while the operator is away.

pub(crate) mod planner;
pub mod spec;
mod state;

use crate::id::{NodeId, PublicKey};
use crate::roster::Member;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// The replacement of one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    /// The log index of its beginning.
    pub epoch: u64,
    /// The server as it was then. The new one gets its name and role.
    pub old: Member,
    pub stage: RebuildStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RebuildStage {
    /// The builder makes a ticket.
    Ordered,
    /// The builder creates a machine that has this ticket.
    Invited(PublicKey),
    /// The machine boots.
    Created {
        ticket: PublicKey,
        unix_ms: u64,
    },
    /// The new server is drained until it has everything.
    Joined(NodeId),
    Done(NodeId),
    Abandoned,
}

impl RebuildStage {
    /// The ticket, while it may be used.
    #[must_use]
    pub const fn ticket(self) -> Option<PublicKey> {
        match self {
            Self::Invited(ticket) | Self::Created { ticket, .. } => Some(ticket),
            Self::Ordered | Self::Joined(_) | Self::Done(_) | Self::Abandoned => None,
        }
    }

    /// The new server, once it has joined.
    #[must_use]
    pub const fn server(self) -> Option<NodeId> {
        match self {
            Self::Joined(node) | Self::Done(node) => Some(node),
            Self::Ordered | Self::Invited(_) | Self::Created { .. } | Self::Abandoned => None,
        }
    }

    #[must_use]
    pub const fn has_ended(self) -> bool {
        matches!(self, Self::Done(_) | Self::Abandoned)
    }

    /// Whether it is the builder's turn, or that of the machine that boots.
    #[must_use]
    pub const fn awaits_server(self) -> bool {
        !self.has_ended() && self.server().is_none()
    }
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
