//! Orders: what an operator signs.
//!
//! **Invariant.** An order counts once: its serial number has to be above every earlier one of the same
//! key, and the signature covers mesh, serial number, base version and act together.

use crate::id::{Name, NodeId, PublicKey};
use crate::limits::COMMAND_FRAME_BYTES_MAX;
use crate::outside::HostKey;
use crate::roster::{Member, OperatorRole, Role};
use crate::sign::Statement;
use crate::site::Site;
use alloc::collections::BTreeSet;
use alloc::{boxed::Box, string::String};
use serde::{Deserialize, Serialize};

/// One command of one operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Above the serial number of every earlier order of this key; microseconds since 1970 by custom.
    pub serial: u64,
    /// What to do.
    pub act: Act,
}

/// What an operator can have done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Replace the site.
    Apply {
        /// The version that it replaces; refused if that is no longer the newest.
        base: u64,
        /// The new one.
        site: Box<Site>,
        /// The file as the operator wrote it, for `site show`.
        text: String,
    },
    /// Make an earlier version of the site the newest again.
    Rollback {
        /// The version that it replaces.
        base: u64,
        /// The version to take up again.
        to: u64,
    },
    /// Move an endpoint to a node.
    Move {
        /// Which endpoint.
        endpoint: Name,
        /// Where to.
        to: NodeId,
    },
    /// Let a node hold nothing, or something again.
    Drain {
        /// Which node.
        node: NodeId,
        /// `true` to drain, `false` to undrain.
        drained: bool,
    },
    /// Take a node into the roster; it begins as a learner and is promoted as the charter says.
    Admit(Box<Member>),
    /// Take a node that was cut off into the roster again: under its name, with a new id and a new key, as a learner on
    /// probation.
    Readmit {
        /// What was cut off, and goes.
        old: NodeId,
        /// What comes.
        member: Box<Member>,
    },
    /// Give a node another role; who votes follows when it is safe.
    SetRole {
        /// Which node.
        node: NodeId,
        /// What it shall be.
        role: Role,
    },
    /// Take a node that has no vote any more out of the roster.
    Remove(NodeId),
    /// Cut a node off, at once and for good.
    Isolate {
        /// Which node.
        node: NodeId,
        /// Why, for whoever reads the incident.
        reason: String,
    },
    /// From now on a node's SSH server has this host key.
    AcceptHostKey {
        /// Which node.
        node: NodeId,
        /// Its key.
        key: HostKey,
    },
    /// Tell every recipient something, to see that it arrives.
    TryNotices,
    /// Take a person in as an operator, or give one another name or role.
    SetOperator {
        /// By whose key he is known.
        key: PublicKey,
        /// What people call him.
        name: Name,
        /// What he may do from now on.
        role: OperatorRole,
    },
    /// From now on this key orders nothing and is told nothing.
    DismissOperator(PublicKey),
    /// Let a server come by itself, once: whoever has the secret half of this key.
    Invite {
        /// The ticket's key.
        ticket: PublicKey,
        /// What the server will be called.
        name: Name,
        /// What it is there for.
        role: Role,
        /// Until when, in milliseconds since 1970, by the clocks of most voters.
        until_unix_ms: u64,
    },
    /// Go on without most of the voters, which are lost for good.
    Recover(Box<Recovery>),
    /// See whether an endpoint can be moved, and back.
    Drill {
        /// Which endpoint.
        endpoint: Name,
        /// How far it is.
        step: Drill,
    },
}

/// The steps of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Drill {
    /// Move it to this node, if nothing else is under way.
    There(NodeId),
    /// Move it back to this one.
    Back(NodeId),
    /// It is over, and this came of it.
    Over(String),
}

impl Act {
    /// The least role that may order this.
    #[must_use]
    pub const fn role_min(&self) -> OperatorRole {
        match self {
            Self::Move { .. }
            | Self::Drain { .. }
            | Self::Isolate { .. }
            | Self::Drill { .. }
            | Self::TryNotices => OperatorRole::Caretaker,
            Self::Apply { .. }
            | Self::Rollback { .. }
            | Self::Admit(_)
            | Self::Readmit { .. }
            | Self::SetRole { .. }
            | Self::AcceptHostKey { .. }
            | Self::SetOperator { .. }
            | Self::DismissOperator(_)
            | Self::Invite { .. }
            | Self::Recover(_)
            | Self::Remove(_) => OperatorRole::Admin,
        }
    }

    /// The word for it.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Apply { .. } => "apply",
            Self::Rollback { .. } => "rollback",
            Self::Move { .. } => "move",
            Self::Drain { drained: true, .. } => "drain",
            Self::Drain { drained: false, .. } => "undrain",
            Self::Admit(_) => "admit",
            Self::Readmit { .. } => "readmit",
            Self::SetRole { .. } => "set-role",
            Self::Remove(_) => "remove",
            Self::Isolate { .. } => "isolate",
            Self::AcceptHostKey { .. } => "accept-host-key",
            Self::TryNotices => "try-notices",
            Self::SetOperator { .. } => "set-operator",
            Self::DismissOperator(_) => "dismiss-operator",
            Self::Invite { .. } => "invite",
            Self::Recover(_) => "recover",
            Self::Drill { .. } => "drill",
        }
    }
}

impl Statement for Order {
    const CONTEXT: &'static str = "stead order v1";
    const BYTES_MAX: usize = COMMAND_FRAME_BYTES_MAX - 1_024;
}

/// What an admin signs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// Who goes on, as the only voter at first.
    pub heir: NodeId,
    /// Who is given up for good.
    pub lost: BTreeSet<NodeId>,
    /// The last entry of the heir's log, (term, index): the order stands behind it.
    pub last: (u64, u64),
    /// The digest of the state after that entry.
    pub digest: [u8; 32],
    /// A term above every one in which a survivor has voted.
    pub term: u64,
}
