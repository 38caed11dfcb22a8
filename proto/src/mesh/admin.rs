//! The admin plane: requests from operators to an agent, and its answers.
//!
//! Requests arrive over QUIC with an operator's key, or over the local socket as root. Any role may read. A
//! change needs a signed [`Order`], however it arrives.

use crate::codec::versions::{FIRST, MeshVersion, is_default};
use crate::codec::{self, CodecError};
use crate::command::Outcome;
use crate::features::absence::forecast::Forecast;
use crate::features::backup::Snapshot;
use crate::features::database::Survey;
use crate::features::database::spec::Installation;
use crate::features::files::undo::{Undo, UndoPreview};
use crate::features::notify::{RecipientSeen, Secret};
use crate::features::release::Comparison;
use crate::history::Series;
use crate::id::{Name, NodeId};
use crate::isolation::Accusation;
use crate::limits::ADMIN_FRAME_BYTES_MAX;
use crate::liveness::Liveness;
use crate::order::Order;
use crate::plan::Epoch;
use crate::reason::Refusal;
use crate::recovery::{LogSummary, Part};
use crate::report::Report;
use crate::report::inspection::Inspection;
use crate::sentences::has_codes;
use crate::sign::Signed;
use crate::state::State;
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Get this node's view of the mesh.
    Status,
    /// Forward a status request to another node.
    StatusOf(NodeId),
    /// Commit an order, or forward it to the leader.
    Submit(Signed<Order>),
    /// Get the genesis, for the files of a joining node.
    Genesis,
    /// Watch whether the leader commits this overdue order. Sent only between nodes.
    Witness(Signed<Order>),
    /// Get the history since this Unix time in milliseconds.
    History(u64),
    /// Get a summary of this node's log, for a recovery.
    Remains,
    /// Act on a recovery order: as the recovery node, a follower or a lost node.
    Recover(Signed<Order>),
    /// Get the snapshots that this node has of a backup.
    Snapshots(Name),
    /// Look at a database that is about to be adopted or copied.
    Survey(Installation),
    /// Get this server's listeners, logins and changed files.
    Inspect,
    /// Get what may run out or expire on this server.
    Forecast,
    /// Get the files of `secrets` under `[rebuild]`. Only the new server of a rebuild may send it.
    Secrets,
    /// Scan the release of this server and of that one anew, and compare them.
    Release(NodeId),
    /// Get what an undo would change in this directory.
    Undo(Name, Undo),
    /// Use the token of this certificate. A server sends it to the token server.
    UseToken(Name, crate::site::tokens::TokenUse),
    /// Get what this server refuses, and has revoked. Sent only between nodes.
    Restrictions,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Status(Box<Status>),
    /// The order was committed at this log index.
    Committed {
        index: u64,
        outcome: Outcome,
    },
    /// The order was refused before it was proposed.
    Refused(Refusal),
    /// The request cannot be served now.
    Unavailable {
        why: String,
        /// Whether the order may have been committed anyway.
        unknown: bool,
    },
    /// The encoded genesis. The client can verify it, because its hash is the mesh's identity.
    Genesis(Vec<u8>),
    History(Series),
    /// A summary of the node's log.
    Remains(LogSummary),
    /// The recovery order is stored, and the agent exits to act on it.
    Recovers(Part),
    /// The oldest first.
    Snapshots(Vec<Snapshot>),
    Survey(Survey),
    Inspection(Box<Inspection>),
    Forecast(Box<Forecast>),
    /// By file name. Each is a [`Secret::Here`].
    Secrets(BTreeMap<String, Secret>),
    Release(Box<Comparison>),
    Undo(UndoPreview),
    /// The token was used. For an account, this is its secret.
    TokenUsed(Option<Secret>),
    /// The JSON of a [`crate::features::restrictions::Published`].
    Restrictions(String),
}

impl Request {
    /// Encodes the request in every version that can express it, newest first. An agent answers in the
    /// version of the request, and refuses versions that it does not know.
    ///
    /// # Errors
    /// [`CodecError::TooLong`].
    pub fn frames(&self) -> Result<Vec<Vec<u8>>, CodecError> {
        let frames = (FIRST..=codec::VERSION)
            .rev()
            .map(|version| codec::encode_at(version, self, ADMIN_FRAME_BYTES_MAX));
        frames.filter(|frame| !matches!(frame, Err(CodecError::Version(_)))).collect()
    }
}

impl Answer {
    /// Whether an older release could not decode the request, which must then be retried in an older version.
    #[must_use]
    pub fn is_of_older_release(&self) -> bool {
        const UNREADABLE: &str = "unreadable request: protocol version";
        matches!(self, Self::Unavailable { why, .. } if why.starts_with(UNREADABLE))
    }

    /// Encodes the answer for a client that reads up to `version`. An answer that needs a newer version
    /// becomes [`Self::Unavailable`].
    ///
    /// # Errors
    /// [`CodecError::TooLong`].
    pub fn encode_for(self, version: MeshVersion) -> Result<Vec<u8>, CodecError> {
        let encode = |answer: &Self| codec::encode_for(version.0, answer, ADMIN_FRAME_BYTES_MAX);
        match encode(&self.for_version(version)) {
            Err(CodecError::Version(_)) => encode(&Self::Unavailable {
                why: "the `stead` that sent this request is too old to read the answer: upgrade it".into(),
                unknown: false,
            }),
            encoded => encoded,
        }
    }

    /// Replaces codes by their first wording if a client of `version` cannot read codes.
    #[must_use]
    pub fn for_version(mut self, version: MeshVersion) -> Self {
        match &mut self {
            Self::Refused(refusal) | Self::Committed { outcome: Outcome::Refused(refusal), .. } => {
                *refusal = refusal.clone().for_version(version);
            }
            Self::Status(status) if !has_codes(version) => status.state.incidents.use_first_wording(),
            Self::Status(_)
            | Self::Committed { .. }
            | Self::Unavailable { .. }
            | Self::Genesis(_)
            | Self::History(_)
            | Self::Snapshots(_)
            | Self::TokenUsed(_)
            | Self::Undo(_)
            | Self::Survey(_)
            | Self::Inspection(_)
            | Self::Forecast(_)
            | Self::Secrets(_)
            | Self::Release(_)
            | Self::Remains(_)
            | Self::Restrictions(_)
            | Self::Recovers(_) => {}
        }
        self
    }
}

/// One node's view of the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub node: NodeId,
    /// The release of its agent.
    pub version: String,
    pub uptime_ms: u64,
    /// Why it has not joined, if it has not.
    pub waiting: Option<String>,
    /// Whether a majority has recently confirmed its leader.
    pub leader_fresh: bool,
    /// The replicated state as this node has applied it.
    pub state: State,
    /// Its own latest report.
    pub own: Report,
    pub peers: Vec<PeerStatus>,
    pub endpoints: Vec<EndpointStatus>,
    pub transport: TransportSeen,
    /// The fallback level of each component that depends on kernel features.
    pub rungs: Vec<FallbackSeen>,
    /// The open accusations.
    pub cases: Vec<CaseSeen>,
    /// The reports on which it based its accusations against isolated nodes.
    pub evidence: Vec<Signed<Report>>,
    /// The delivery status of each notification recipient. Empty unless it leads.
    pub recipients: Vec<RecipientSeen>,
    /// The newest mesh version that each node has declared it can read.
    #[serde(default, skip_serializing_if = "is_default")]
    pub readable: BTreeMap<NodeId, MeshVersion>,
    /// The system vendor in its DMI data, which names the hosting provider; empty if there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub vendor: String,
    /// For how long it still refuses every lease, because it may have forgotten a promise.
    #[serde(default, skip_serializing_if = "is_default")]
    pub votes_in_ms: u64,
    /// What the site neither covers nor leaves out. `None` if it has not looked, or could not.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unaccounted: Option<Vec<crate::features::absence::accounting::Part>>,
}

impl Status {
    /// The node's own report, and those of the peers that it hears.
    #[must_use]
    pub fn fresh_reports(&self) -> Vec<&Report> {
        let of_peers = self.peers.iter().filter_map(|peer| peer.report.as_ref());
        let fresh = of_peers.filter(|(age_ms, _)| *age_ms < crate::limits::PATIENCE.as_ms());
        fresh.map(|(_, report)| report).chain([&self.own]).collect()
    }
}

/// The open accusations against one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaseSeen {
    pub subject: NodeId,
    pub open_ms: u64,
    /// Whether the accused node is currently demoted.
    pub demoted: bool,
    pub testimonies: Vec<Accusation>,
}

/// The fallback level of a component that depends on kernel features.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FallbackSeen {
    /// The component, such as "lease gate" or "egress sensor".
    pub part: String,
    /// Its fallback level, such as "BPF at tcx" or "none".
    pub rung: String,
    /// Whether that is the best level.
    pub best: bool,
    /// What it cannot detect or do at this level. May be empty.
    pub cost: String,
    /// Why no better level works, and how to fix that. Empty if there is no fix.
    pub remedy: String,
}

/// Transport counters since the agent started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransportSeen {
    /// Inbound handshakes that it refused, by cause. Includes those of unknown hosts.
    pub refused: BTreeMap<HandshakeRefusal, u64>,
    /// Its handshakes that peers refused, by cause.
    pub refused_by_peers: BTreeMap<HandshakeRefusal, u64>,
    /// The latest such refusal that is not transient.
    pub last_refused_by_peer: Option<PeerRefusal>,
    /// Connections that it closed because their key left the directory.
    pub evicted: u64,
    /// Connections that it closed because the same peer had a better one.
    pub duplicates: u64,
    /// Connections that it closed because calls on them timed out.
    pub stale: u64,
    /// Datagrams dropped because its inbox was full.
    pub datagrams_dropped: u64,
    /// Datagrams, frames and streams that exceeded a limit.
    pub oversize: u64,
    /// Reports dropped because a newer one replaced them or there was no connection.
    pub reports_dropped: u64,
    /// Frames that timed out waiting for room in its inbox.
    pub busy: u64,
    /// Its own calls that timed out.
    pub calls_timed_out: u64,
}

/// A handshake that a peer refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRefusal {
    /// The node that was dialled. `None` for an inbound connection.
    pub peer: Option<NodeId>,
    pub why: HandshakeRefusal,
    pub ms_ago: u64,
}

/// Why a handshake was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HandshakeRefusal {
    /// A key that was never accepted.
    UnknownKey,
    /// A key that is no longer accepted.
    EvictedKey,
    /// An accepted key, but not the one that was dialled.
    WrongNode,
    /// The peer asked for another mesh.
    WrongMesh,
    /// The protocol version or plane is not available to this peer.
    WrongPlane,
    /// Any other invalid handshake.
    Malformed,
    /// Too many handshakes or connections at once.
    Crowded,
}

impl HandshakeRefusal {
    /// Advice for the operator of the refused node. `None` if the cause is transient.
    #[must_use]
    pub const fn remedy(self) -> Option<&'static str> {
        match self {
            Self::UnknownKey => Some(
                "it does not know this node's key: compare node.key with the roster (`stead nodes --json`)",
            ),
            Self::EvictedKey => {
                Some("this node was removed: delete its data and admit it again with a new key")
            }
            Self::WrongMesh => {
                Some("it belongs to another mesh: compare genesis.bin and the addresses of the peers")
            }
            Self::WrongPlane => Some("it speaks another protocol version: run the same `stead` on both"),
            Self::WrongNode | Self::Malformed | Self::Crowded => None,
        }
    }
}

/// How one node sees another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub node: NodeId,
    /// Combined over all observers.
    pub liveness: Liveness,
    /// How long `liveness` has had this value.
    pub since_ms: u64,
    /// When this node itself last heard from it.
    pub heard_ms_ago: Option<u64>,
    /// The age of its latest report in milliseconds, and that report.
    pub report: Option<(u64, Report)>,
}

/// How one node sees an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointStatus {
    pub name: Name,
    /// The epoch under which this node serves it, and the remaining milliseconds.
    pub serving: Option<(Epoch, u64)>,
    /// The node and epoch of this node's current promise.
    pub promised: Option<(NodeId, Epoch)>,
    /// Whether its services are healthy on this node.
    pub ready: bool,
    /// Whether visitors get the holding page.
    pub holding_page: bool,
    /// Why this node cannot serve it.
    pub trouble: Option<String>,
    /// The lease that this node asks for, unless that is fixed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lease_ms: Option<u32>,
}
