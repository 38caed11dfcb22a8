//! Commands: the entries of the replicated log, and their outcomes.
//!
//! **Invariant.** An entry carries its own authorization; the leader is not trusted. An entry that adds trust
//! has an operator's signature, an automatic one has the signed reports that justify it, and
//! [`crate::state::State::apply`] checks both on every node.

use crate::codec::{
    self, CodecError,
    versions::{MeshVersion, is_default},
};
use crate::config::Change;
use crate::features::notify::Delivery;
use crate::id::{Name, NodeId, PublicKey};
use crate::incident::IncidentKind;
use crate::incident_text::{Cause, IncidentText};
use crate::isolation::Certificate;
use crate::limits::COMMAND_FRAME_BYTES_MAX;
use crate::order::Order;
use crate::outside::HostKey;
use crate::plan::Successor;
use crate::readiness::Readiness;
pub use crate::reason::Refusal;
use crate::report::Report;
use crate::sentences::stored;
use crate::sign::Signed;
use alloc::{string::String, vec::Vec};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// One log entry. Each `unix_ms` is the time of the proposal by the leader's wall clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// An operator command.
    Order(Signed<Order>),
    /// Sets the holder of an endpoint and the order of its successors.
    Plan {
        endpoint: Name,
        /// The index of the plan to replace, or 0 for none. The command is refused if that plan is not the
        /// current one.
        parent: u64,
        /// The holder, then its successors.
        seats: Vec<Successor>,
        /// The justification.
        ground: PlanReason,
        unix_ms: u64,
        /// A field that a future release might add.
        #[cfg(feature = "next")]
        #[serde(default, skip_serializing_if = "String::is_empty")]
        next: String,
    },
    /// A voter change that the policy permits.
    Voters {
        change: Change,
        /// The signed reports that justify it.
        reports: Vec<Signed<Report>>,
        /// The cause as text, in mesh version 1.
        reason: String,
        unix_ms: u64,
        /// The cause as a code, from version 2 on.
        #[serde(default, skip_serializing_if = "is_default")]
        cause: Option<Cause>,
    },
    /// Adds a line to an incident.
    Note {
        matter: IncidentKind,
        /// The line as text, in mesh version 1.
        text: String,
        /// Whether the line closes the incident.
        closes: bool,
        unix_ms: u64,
        /// The line as a code, from version 2 on.
        #[serde(default, skip_serializing_if = "is_default")]
        remark: Option<IncidentText>,
    },
    /// A no-op that proves that its proposer can commit.
    Probe,
    /// Records an isolation that the nodes already enforce. The certificate authorizes it.
    Isolate {
        /// Signed accusations from an isolation quorum.
        certificate: Certificate,
        unix_ms: u64,
    },
    /// Assigns the next attempt to fence an isolated node.
    Fence {
        node: NodeId,
        /// Reports from a majority of voters, which show their clocks and that they have isolated the node.
        reports: Vec<Signed<Report>>,
        unix_ms: u64,
    },
    /// Records the result of a fencing attempt.
    Fenced {
        node: NodeId,
        /// The report of the node that made the attempt.
        report: Signed<Report>,
        unix_ms: u64,
    },
    /// Ends the probation of a node.
    EndProbation {
        node: NodeId,
        /// Reports from a majority of voters that reach the node and whose clocks are past the end.
        reports: Vec<Signed<Report>>,
        unix_ms: u64,
    },
    /// Records the first SSH host key that a node's peers see.
    HostKey {
        node: NodeId,
        key: HostKey,
        /// The peers' reports that show the key.
        reports: Vec<Signed<Report>>,
    },
    /// Records that a node delivered a notification.
    Delivered(Signed<Delivery>),
    /// Removes an expired ticket.
    Lapse {
        ticket: PublicKey,
        /// Reports from a majority of voters whose clocks are past the expiry.
        reports: Vec<Signed<Report>>,
    },
    /// Raises the mesh version to the newest one that every member has declared it can read.
    Raise(Vec<Signed<Readiness>>),
    /// Changes a server's address in the roster.
    Address {
        node: NodeId,
        address: IpAddr,
        /// Reports from the peers that see it there.
        reports: Vec<Signed<Report>>,
    },
    /// Carries out the request that one of a database's servers has made in its report.
    Database {
        database: Name,
        by: NodeId,
        /// That report. For a takeover, also those of the voters and the primary's last one.
        reports: Vec<Signed<Report>>,
        unix_ms: u64,
    },
    /// Records the updates that a server's report offers for its baseline.
    Baseline(Signed<Report>),
    /// Ends an absence that has run out by the clocks in these reports, or a silence that one of them shows a login for.
    EndAbsence { reports: Vec<Signed<Report>>, unix_ms: u64 },
    /// Takes the next step in replacing a server.
    Rebuild {
        old: NodeId,
        /// Of the voters, the builder and the new server.
        reports: Vec<Signed<Report>>,
        unix_ms: u64,
    },
    /// Takes the next step in the rollout of configuration files.
    Rollout {
        name: Name,
        /// Of the servers that are up.
        reports: Vec<Signed<Report>>,
    },
    /// Ends the turn of one server in a sync.
    Sync {
        /// Of the servers that are up.
        reports: Vec<Signed<Report>>,
    },
    /// Puts a demoted node into quarantine.
    Quarantine { certificate: Certificate, unix_ms: u64 },
    /// Begins the sync that a server's report asks for.
    Follow { report: Signed<Report>, unix_ms: u64 },
    /// Begins an absence, because an incident has had no answer by the clocks in these reports.
    BeginSilence { reports: Vec<Signed<Report>>, unix_ms: u64 },
    /// Announces the takeover by a late copy, carries it out, or calls it off.
    LateCopy {
        database: Name,
        /// Of the voters and the database's servers, and the primary's last one.
        reports: Vec<Signed<Report>>,
        unix_ms: u64,
    },
}

/// Why a plan may replace its parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlanReason {
    /// The endpoint has no plan yet.
    First,
    /// The same node stays first; only successors, lease or epochs change.
    Refresh,
    /// A takeover has happened: a majority of voters signed that they promised the lease to the new first
    /// node, under a later epoch of the parent plan.
    Witnessed {
        reports: Vec<Signed<Report>>,
        /// The cause as text, in mesh version 1.
        because: String,
        /// The cause as a code, from version 2 on.
        #[serde(default, skip_serializing_if = "is_default")]
        cause: Option<Cause>,
    },
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// Done, and the site has this new version.
    Site(u64),
    /// Nothing changed.
    Refused(Refusal),
}

impl Command {
    /// An incident line for a mesh of `version`. Without a remark it only closes the incident.
    #[must_use]
    pub fn note(
        version: MeshVersion,
        kind: IncidentKind,
        incident_text: Option<IncidentText>,
        closes: bool,
        unix_ms: u64,
    ) -> Self {
        let (text, incident_text) =
            incident_text.map_or_else(Default::default, |incident_text| stored(version, incident_text));
        Self::Note { matter: kind, text, closes, unix_ms, remark: incident_text }
    }

    /// Encodes the command for a mesh of `version`. Only [`Command::Raise`] may use a newer version.
    ///
    /// # Errors
    /// [`CodecError`] if it is too long, or needs a later version.
    pub fn encode_for(&self, version: MeshVersion) -> Result<Vec<u8>, CodecError> {
        let version = if matches!(self, Self::Raise(_)) { MeshVersion::NEWEST } else { version };
        codec::encode_for(version.0, self, COMMAND_FRAME_BYTES_MAX)
    }
}
