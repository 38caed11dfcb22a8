//! The records of absences, rebuilds and rollouts. The files of those names apply their steps.

use crate::host::baseline::Digest;
use crate::id::{Name, NodeId, PublicKey};
use crate::roster::Member;
use crate::site::configuration::Tree;
use alloc::{collections::BTreeSet, string::String, sync::Arc};
use serde::{Deserialize, Serialize};

/// A period in which the mesh may do more by itself. An admin has signed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The log index of its beginning.
    pub index: u64,
    pub by: Name,
    /// By the clocks of a majority of voters.
    pub until_unix_ms: u64,
    /// How many rebuilds have begun since.
    pub rebuilds: u8,
}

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
