//! The `--json` format, and the types that several commands print. Other types are next to their command.
//!
//! Every document has `schema` (now 1) and `kind`. Within a schema version, fields are only added. An unknown
//! value is `null`, never omitted. Durations end in `_ms` or `_us`, and times in `_unix_ms` (milliseconds
//! since 1970). Nodes are identified by name.
//!
//! A failed command prints [`Failed`] on standard output, with the same exit code as without `--json`.

mod cases;
mod endpoint;
mod finding;
mod host;
mod report;
mod traffic;
mod word;

pub use crate::features::backup::json::{Backup, BackupState, Snapshot};
pub use crate::features::certificates::json::Certificate;
pub use crate::features::database::json::{Database, DatabaseServer, DatabaseState};
pub use crate::features::files::json::{Files, FilesKind, FilesState};
pub use crate::features::forwarding::json::Forwarder;
pub use crate::features::notify::json::{Recipient, RecipientState};
pub use crate::features::pages::json::{Page, PageState};
pub use cases::{Accusation, Accused, Cases, Fence, IsolatedNode};
pub use endpoint::{Endpoint, Routing, Takeover, Trouble};
pub use finding::{Finding, FindingKind, Severity};
pub use host::{FileChange, Host};
pub use report::{
    NodeCondition, NodeInterval, Outage, Report, ReportTimeline, ReportedEndpoint, ReportedNode,
    TimelineInterval, Unserved,
};
pub use traffic::{
    DetectorState, InboundFlood, Incoming, OutboundFlood, Outgoing, Syn, TopDestination, Traffic,
};
pub(crate) use word::word_enums;
pub use word::{
    Alarm, DetectorLevel, EndpointState, FirewallState, IntegrityState, Liveness, Opinion, Posture,
    RoutingState, Sanction, ServiceState, Verdict,
};

use serde::Serialize;
use serde_json::Value;
use stead_proto::incident::IncidentKind;
use stead_proto::roster::Role;

/// The value of `schema`.
pub const SCHEMA: u32 = 1;

/// The output of a command.
pub trait Document: Serialize {
    /// The value of `kind`.
    const KIND: &'static str;

    /// The document as JSON, with `schema` and `kind` in it.
    fn to_json(&self) -> Value {
        let mut value = serde_json::to_value(self).unwrap_or_default();
        if let Some(fields) = value.as_object_mut() {
            fields.insert("schema".into(), SCHEMA.into());
            fields.insert("kind".into(), Self::KIND.into());
        }
        value
    }
}

macro_rules! documents {
    ($($type:ident = $kind:literal),* $(,)?) => {
        $(impl Document for $type { const KIND: &'static str = $kind; })*
    };
}

documents! {
    Mesh = "status", Incident = "incident", Why = "why", Syn = "syn", Cases = "cases", Report = "report",
    Done = "done", Failed = "error",
}

/// `status`: the mesh as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mesh {
    /// The mesh ID, 64 hexadecimal digits.
    pub cluster: Option<String>,
    /// `ok`, `degraded`, or `no-quorum`.
    pub health: Health,
    /// How many voters there are.
    pub voters: usize,
    /// How many of them make a majority.
    pub majority: usize,
    /// How many voters' answers agree.
    pub agreeing: usize,
    /// The leader that a majority follows.
    pub leader: Option<String>,
    /// Its term.
    pub term: Option<u64>,
    /// The newest version of the site.
    pub site_version: Option<u64>,
    /// The last log index applied to the shown state.
    pub applied: Option<u64>,
    /// The format version that the mesh writes. All members can read it.
    pub mesh_version: Option<u8>,
    /// If some members support a newer version: why each of the others blocks it.
    pub mesh_version_waits_for: Vec<String>,
    /// The absence that `stead away --start` began, until it ends.
    pub absence: Option<Absence>,
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The forwarders of the servers that are up, if an endpoint is forwarded.
    pub forwarders: Vec<Forwarder>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
    /// The services.
    pub services: Vec<Service>,
    /// Each page on each server that has healthy services.
    pub pages: Vec<Page>,
    /// Each TLS certificate on each node that may serve.
    pub certificates: Vec<Certificate>,
    /// The databases.
    pub databases: Vec<Database>,
    /// Each directory on each node that shares it.
    pub files: Vec<Files>,
    /// Each backup on each node that makes it.
    pub backups: Vec<Backup>,
    /// Each node's firewall and system files.
    pub hosts: Vec<Host>,
    /// The open incidents, the newest first.
    pub incidents: Vec<Incident>,
    /// The recipients of notifications, by name.
    pub recipients: Vec<Recipient>,
    /// All that the servers' answers show, the most urgent first.
    pub findings: Vec<Finding>,
    /// Those that need attention now, as sentences with their remedies.
    pub advice: Vec<String>,
}

/// A time in which the mesh may do more without an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Absence {
    /// The operator who began it, or `nobody`.
    pub by: String,
    /// When it ends by itself.
    pub until_unix_ms: u64,
    /// How many rebuilds have begun in it.
    pub rebuilds: u8,
    /// The incident that has begun it, because no operator has answered. `null` if an operator has begun it.
    pub unanswered_incident: Option<u64>,
}

/// The overall health of the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// All nodes agree and all endpoints are served.
    Ok,
    /// A majority agrees, but something is wrong.
    Degraded,
    /// No majority agrees: nothing can be changed.
    NoQuorum,
}

/// One node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Node {
    /// The node's name.
    pub name: String,
    /// The node's ID.
    pub id: u64,
    /// The configured role: `voter`, `learner` or `witness`; `null` if no roster is known.
    #[serde(serialize_with = "word::of_role")]
    pub role: Option<Role>,
    /// Whether it votes at present.
    pub votes: bool,
    /// For how long it cannot vote for a holder yet, because it has just booted.
    pub votes_in_ms: Option<u64>,
    /// Whether an operator drained it.
    pub drained: bool,
    /// The end of its probation; `null` if it is not on probation.
    pub probation_until_unix_ms: Option<u64>,
    /// Its isolation; `null` if it is not isolated.
    pub cut_off: Option<IsolatedNode>,
    /// When its quarantine began; `null` if it has none.
    pub quarantined_unix_ms: Option<u64>,
    /// Its answer compared with the majority.
    pub opinion: Opinion,
    /// How its answer differs, or why there is none.
    pub details: Vec<String>,
    /// The node that relayed its answer, if it was not reached directly.
    pub via: Option<String>,
    /// Its state as its peers see it.
    pub liveness: Option<Liveness>,
    /// How long it has been in that state.
    pub liveness_since_ms: Option<u64>,
    /// Whether it leads.
    pub leads: bool,
    /// The leader that it follows.
    pub follows: Option<String>,
    /// The version of its program.
    pub version: Option<String>,
    /// For how long its agent has been running.
    pub uptime_ms: Option<u64>,
    /// The last log index that it has applied.
    pub applied: Option<u64>,
    /// The endpoints that it serves.
    pub serves: Vec<String>,
    /// Why it has not joined yet.
    pub waiting: Option<String>,
    /// The health problems that it reports.
    pub unwell: Vec<String>,
    /// The same as sentences, whose wording may change.
    pub faults: Vec<String>,
    /// Its links to its peers, by ID.
    pub reach: Vec<Reach>,
    /// Why its peers refuse its connections at present, and what to do about it.
    pub refused: Option<String>,
    /// Its connection counters.
    pub transport: Option<Transport>,
    /// The fallback level of its lease gate, which enforces lease expiry in the kernel.
    pub gate: Option<String>,
    /// Its limitations and their effects.
    pub shortfalls: Vec<String>,
    /// The SSH host key that the mesh expects, in the format of `ssh-keygen -l`.
    pub host_key: Option<String>,
    /// Different host keys that its peers observed recently.
    pub other_host_keys: Vec<String>,
    /// The addresses at which its peers reach it.
    pub addresses: Vec<String>,
    /// Its public key, 64 hexadecimal digits.
    pub key: Option<String>,
}

/// A node's link to one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reach {
    /// The peer's name.
    pub node: String,
    /// The time since the peer's last message.
    pub heard_ms_ago: u32,
    /// The round-trip time, in microseconds; `null` if it is not known.
    pub rtt_us: Option<u32>,
}

/// A node's connection counters since its agent started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Transport {
    /// Handshakes that it refused, including those from unknown hosts.
    pub refused: Refusals,
    /// Its own handshakes that other nodes refused.
    pub refused_by_peers: Refusals,
    /// Connections that it closed because their key was not in the roster any more.
    pub evicted: u64,
    /// Connections that it closed because the same peer had a better one.
    pub duplicates: u64,
    /// Connections that it closed because calls on them timed out.
    pub stale: u64,
    /// Lease messages dropped because the queue was full.
    pub datagrams_dropped: u64,
    /// Messages that were longer than allowed.
    pub oversize: u64,
    /// Reports that were replaced by a newer one before they were sent.
    pub reports_dropped: u64,
    /// Messages refused because the queue was full.
    pub busy: u64,
    /// Its own requests to peers that timed out.
    pub calls_timed_out: u64,
}

/// Refused handshakes, per cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Refusals {
    /// A key that was never in the roster.
    pub unknown_key: u64,
    /// A key that is not in the roster any more.
    pub evicted_key: u64,
    /// A different node than expected.
    pub wrong_node: u64,
    /// Another mesh.
    pub wrong_mesh: u64,
    /// A different protocol version, or a subprotocol that this peer may not use.
    pub wrong_plane: u64,
    /// Anything else.
    pub malformed: u64,
    /// Too many at once.
    pub crowded: u64,
}

/// One service on all nodes that may serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Service {
    /// Its name in site.toml.
    pub name: String,
    /// A description of its health check.
    pub check: String,
    /// A description of how it is restarted.
    pub restart: Option<String>,
    /// The endpoints that need it.
    pub endpoints: Vec<String>,
    /// Its health on each node.
    pub nodes: Vec<ServiceAt>,
}

/// A service on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ServiceAt {
    /// The node's name.
    pub node: String,
    pub state: ServiceState,
    /// Why it is not healthy.
    pub reason: Option<String>,
    /// The age of this data, if the node did not answer itself.
    pub age_ms: Option<u64>,
}

/// `incidents ID`: one incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Incident {
    /// The incident's number.
    pub id: u64,
    /// Its kind, as one of the words in docs/incidents.md.
    #[serde(serialize_with = "word::of_incident")]
    pub matter: IncidentKind,
    /// A one-line description.
    pub title: String,
    /// Whether it is still open.
    pub open: bool,
    /// When it was opened.
    pub opened_unix_ms: u64,
    /// When it ended.
    pub closed_unix_ms: Option<u64>,
    /// What happened, in order.
    pub lines: Vec<Line>,
    /// How many lines did not fit any more.
    pub lines_dropped: u32,
}

/// One line of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Line {
    /// The time of the event; 0 if not recorded.
    pub unix_ms: u64,
    /// The description of the event.
    pub text: String,
}

/// `why ENDPOINT`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Why {
    /// The endpoint's current state.
    pub endpoint: Endpoint,
    /// When its holder took over, if a move is recorded.
    pub since_unix_ms: Option<u64>,
    /// The log entry of its plan.
    pub plan_index: Option<u64>,
    /// Its last moves, the newest first.
    pub moves: Vec<Incident>,
    /// All nodes, in takeover order.
    pub candidates: Vec<Candidate>,
    /// The promise of each voter.
    pub promises: Vec<Promise>,
    /// What to do, if something is wrong.
    pub advice: Vec<String>,
}

/// Whether a node could take an endpoint over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Candidate {
    /// The node's name.
    pub node: String,
    pub verdict: Verdict,
    /// The reasons for the verdict.
    pub reasons: Vec<String>,
}

/// A voter's promise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Promise {
    /// The voter's name.
    pub voter: String,
    /// The node that has the promise; `null` if none or unknown.
    pub to: Option<String>,
    /// The epoch of the promise.
    pub epoch: Option<String>,
    /// Whether the voter answered.
    pub known: bool,
}

/// `move`, `drain`, `undrain`, `role`, `remove`, `apply`, `site rollback`: what was committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Done {
    /// The kind of operator command.
    pub act: String,
    /// The result in a sentence.
    pub text: String,
    /// The log index; `null` if the answer was lost and the commit was confirmed later.
    pub index: Option<u64>,
    /// The new version of the site, if there is one.
    pub site_version: Option<u64>,
    /// How long it took until it was committed.
    pub took_ms: u64,
    /// Whether the change has taken effect; `null` if that was not checked.
    pub carried_out: Option<bool>,
}

/// Any command that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failed {
    /// What went wrong and what to do.
    pub error: String,
    /// The exit code.
    pub exit_code: u8,
    /// The problems in input files, if any.
    pub problems: Vec<FileProblem>,
}

/// One problem in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FileProblem {
    /// The file.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The key; empty if the file as a whole is meant.
    pub key: String,
    /// What is wrong and what to write.
    pub text: String,
}

pub(crate) const fn health_word(health: Health) -> &'static str {
    match health {
        Health::Ok => "ok",
        Health::Degraded => "degraded",
        Health::NoQuorum => "no quorum",
    }
}
