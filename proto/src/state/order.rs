//! Orders: signed operator commands.
//!
//! **Invariant.** An order cannot be replayed: its serial number must exceed all earlier ones of the same
//! key, and the signature covers mesh, serial number, base version and action together.

use crate::codec::versions::is_default;
use crate::features::files::brake::FilesOrder;
use crate::features::firewall::FirewallTrial;
use crate::features::integrity::baseline::Update;
use crate::id::{Digest, Name, NodeId, PublicKey};
use crate::limits::COMMAND_FRAME_BYTES_MAX;
use crate::outside::HostKey;
use crate::roster::{Member, OperatorRole, Role};
use crate::sign::Statement;
use crate::site::Site;
use alloc::collections::BTreeSet;
use alloc::{boxed::Box, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// One command of one operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Higher than in every earlier order of this key. By convention, microseconds since 1970.
    pub serial: u64,
    pub act: Act,
}

/// The action of an operator command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// Replace the site.
    Apply {
        /// The version that it replaces; refused if that is no longer the newest.
        base: u64,
        site: Box<Site>,
        /// The file as the operator wrote it, for `site show`.
        text: String,
    },
    /// Make an earlier version of the site the newest again.
    Rollback {
        /// The version that it replaces.
        base: u64,
        /// The version to restore.
        to: u64,
    },
    /// Move an endpoint to a node.
    Move { endpoint: Name, to: NodeId },
    /// Drain or undrain a node.
    Drain { node: NodeId, drained: bool },
    /// Add a node to the roster. It starts as a learner and is promoted according to the policy.
    Admit(Box<Member>),
    /// Add an isolated node again: with the same name, a new ID and a new key, as a learner on probation.
    Readmit {
        /// The isolated node, which is removed.
        old: NodeId,
        /// Its replacement.
        member: Box<Member>,
    },
    /// Change a node's role. The set of voters follows when that is safe.
    SetRole { node: NodeId, role: Role },
    /// Remove a node that no longer votes from the roster.
    Remove(NodeId),
    /// Isolate a node, immediately and permanently.
    Isolate {
        node: NodeId,
        /// Shown in the incident.
        reason: String,
    },
    /// Set the expected SSH host key of a node.
    AcceptHostKey { node: NodeId, key: HostKey },
    /// Send a test notification to every recipient.
    TryNotices,
    /// Add an operator, or change an operator's name or role.
    SetOperator { key: PublicKey, name: Name, role: OperatorRole },
    /// Revoke all access of this key.
    DismissOperator(PublicKey),
    /// Allow one server that has the ticket's secret key to join.
    Invite {
        ticket: PublicKey,
        /// The name of the new server.
        name: Name,
        role: Role,
        /// The expiry, by the clocks of a majority of voters.
        until_unix_ms: u64,
    },
    /// Continue after most voters are permanently lost.
    Recover(Box<Recovery>),
    /// Test failover: move an endpoint away and back.
    Drill { endpoint: Name, step: Drill },
    /// Allow a server to set aside the data that is where its copy of a database belongs.
    ReplaceCopy { database: Name, node: NodeId },
    /// Make a server the primary, although it may lack acknowledged commits.
    ForcePrimary { database: Name, node: NodeId },
    /// Make a backup now, and perhaps restore it as a proof.
    RunBackup { backup: Name, prove: bool },
    /// Begin a trial of firewall rules, or end it.
    TryFirewall(Option<FirewallTrial>),
    /// Record changes to a server's system files as the operator's own.
    AcceptFiles { node: NodeId, updates: Vec<Update> },
    /// Announce the files that an upgrade is about to install.
    ExpectFiles(Vec<Digest>),
    /// Hold back the incident about a node's system files, until that time or the next [`Act::AcceptFiles`].
    AnnounceChanges { node: NodeId, until_unix_ms: u64 },
    /// Begin an absence that lasts until this Unix time in milliseconds, or end it.
    Away(Option<u64>),
    /// Decide about a held change of a directory or SQLite database, or restore an earlier state.
    Files { name: Name, order: FilesOrder },
    /// Bring the release of one server to the others, if it still has this fingerprint.
    Sync {
        from: NodeId,
        fingerprint: Digest,
        /// The servers whose differences the admin has seen; empty for all.
        #[serde(default, skip_serializing_if = "is_default")]
        on: BTreeSet<NodeId>,
    },
    /// Trust a server in quarantine again.
    EndQuarantine(NodeId),
    /// Move an endpoint to a node, even if the holder's last changes do not arrive there.
    ForceMove { endpoint: Name, to: NodeId },
    /// Give the kept release with this log index to these servers, or to all if none is named.
    SyncKept { release: u64, on: BTreeSet<NodeId> },
    /// Have each standby rehearse now.
    Rehearse,
    /// Let no late copy replace the lost primary of this database.
    WaitForPrimary(Name),
}

/// The steps of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Drill {
    /// Move the endpoint to this node, unless another drill or move is in progress.
    There(NodeId),
    /// Move it back to this node.
    Back(NodeId),
    /// End the drill with this result.
    Over(String),
    /// A move has taken so many milliseconds.
    Price(u32),
}

impl Act {
    /// The lowest role that may perform this action.
    #[must_use]
    pub const fn role_min(&self) -> OperatorRole {
        match self {
            Self::Move { .. }
            | Self::ForceMove { .. }
            | Self::Drain { .. }
            | Self::Isolate { .. }
            | Self::Drill { .. }
            | Self::RunBackup { .. }
            | Self::Rehearse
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
            | Self::ReplaceCopy { .. }
            | Self::ForcePrimary { .. }
            | Self::WaitForPrimary(_)
            | Self::TryFirewall(_)
            | Self::AcceptFiles { .. }
            | Self::ExpectFiles(_)
            | Self::AnnounceChanges { .. }
            | Self::Away(_)
            | Self::Files { .. }
            | Self::Sync { .. }
            | Self::SyncKept { .. }
            | Self::EndQuarantine(_)
            | Self::Remove(_) => OperatorRole::Admin,
        }
    }

    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Apply { .. } => "apply",
            Self::Rollback { .. } => "rollback",
            Self::Move { .. } | Self::ForceMove { .. } => "move",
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
            Self::ReplaceCopy { .. } => "replace-copy",
            Self::ForcePrimary { .. } => "force-primary",
            Self::WaitForPrimary(_) => "wait-for-primary",
            Self::RunBackup { .. } => "run-backup",
            Self::TryFirewall(_) => "try-firewall",
            Self::AcceptFiles { .. } => "accept-files",
            Self::ExpectFiles(_) => "expect-files",
            Self::AnnounceChanges { .. } => "announce-changes",
            Self::Away(_) => "away",
            Self::Files { order: FilesOrder::Accept(_), .. } => "files-accept",
            Self::Files { order: FilesOrder::Reject, .. } => "files-reject",
            Self::Files { order: FilesOrder::Restore(_), .. } => "files-restore",
            Self::Files { order: FilesOrder::Undo(_), .. } => "undo",
            Self::Sync { .. } | Self::SyncKept { .. } => "sync",
            Self::Rehearse => "rehearse",
            Self::EndQuarantine(_) => "end-quarantine",
        }
    }
}

impl Statement for Order {
    const CONTEXT: &'static str = "stead order v1";
    const BYTES_MAX: usize = COMMAND_FRAME_BYTES_MAX - 1_024;
}

/// A recovery, as an admin signs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The recovery node, which continues as the only voter at first.
    pub heir: NodeId,
    /// The nodes that are permanently removed.
    pub lost: BTreeSet<NodeId>,
    /// The last entry of the recovery node's log, (term, index). The order is appended after it.
    pub last: (u64, u64),
    /// The digest of the state after that entry.
    pub digest: [u8; 32],
    /// A term above every one in which a survivor has voted.
    pub term: u64,
}
