//! Incidents: the replicated, human-readable record of each event from start to end.
//!
//! **Invariant.** Bounded: at most [`INCIDENTS_MAX`] are kept, each with at most [`INCIDENT_LINES_MAX`]
//! lines. The oldest *closed* incident of the most frequent matter is evicted first.

use crate::codec::{
    self,
    versions::{MeshVersion, is_default},
};
use crate::id::{Name, NodeId, PublicKey};
use crate::incident_text::IncidentText;
use crate::limits::{INCIDENT_LINES_MAX, INCIDENT_TEXT_BYTES_MAX, INCIDENTS_MAX};
use crate::sentences::stored;
use crate::text::bounded_text;
use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec::Vec};
use core::fmt;
use serde::{Deserialize, Serialize};

/// The subject of an incident. Each has at most one open incident, to which further events are added as
/// lines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IncidentKind {
    /// An endpoint changed its holder.
    Move(Name),
    /// An endpoint has no holder.
    Vacant(Name),
    /// Most other nodes cannot reach a node.
    NodeLost(NodeId),
    /// A service fails on a node.
    ServiceDown(NodeId, Name),
    /// A node reports that it is unhealthy.
    NodeUnwell(NodeId),
    /// The set of voters changed.
    Voters,
    /// Operator commands signed with this key were refused.
    OrderRefused(PublicKey),
    /// Members, operators or their roles changed.
    Roster,
    /// A node sends a SYN flood.
    OutboundFlood(NodeId),
    /// A node receives a SYN flood.
    InboundFlood(NodeId),
    /// A sensor of a node stopped working or was tampered with.
    SensorBlind(NodeId),
    Isolated(NodeId),
    /// The SSH host key of a node changed.
    HostKey(NodeId),
    /// A node may neither lead nor serve for a while.
    Demoted(NodeId),
    /// A stalled leader did not commit required entries.
    Neglect(NodeId),
    /// A test notification.
    Trial,
    /// A node is no longer reachable by SSH.
    LockedOut(NodeId),
    /// Most voters were lost, and the mesh was recovered without them.
    Recovery,
    /// An endpoint was moved away and back to test failover.
    Drill(Name),
    /// The state of a node differs from the majority's.
    Diverged(NodeId),
    /// Two machines have the key of a node.
    Copied(NodeId),
    /// A DNS service or a provider fails to route visitors to an endpoint's holder, or would fail for a
    /// successor.
    RoutingFailed(Name),
    /// A node cannot get, renew, load or revoke a TLS certificate.
    Certificate(NodeId, Name),
    /// The forwarder of a node does not run, or cannot reach another one.
    ForwardingFailed(NodeId),
    /// A database has a new primary, no synchronous copy, or a problem on one of its servers.
    Database(Name),
    /// A database has no working primary, and no copy can take over.
    DatabaseDown(Name),
    /// A backup fails, is late, has shrunk, or cannot be restored.
    Backup(Name),
    /// A directory is not copied, or has two versions of a file.
    Files(Name),
    /// A node cannot apply its firewall rules, or had to restore them.
    Firewall(NodeId),
    /// System files of a node differ from its baseline.
    Integrity(NodeId),
    /// The same for SSH keys and the programs that check logins.
    Access(NodeId),
    /// The other nodes cannot log in to a node over SSH.
    LoginFails(NodeId),
    /// A node has open ports that the site does not name.
    OpenPorts(NodeId),
    /// A node is being replaced by a new machine.
    Rebuild(NodeId),
    /// Its provider has locked a node's machine.
    Locked(NodeId),
    /// Configuration files failed on a node.
    Configuration(Name),
    /// The visitors of an endpoint see the error page.
    ErrorPage(Name),
}

impl fmt::Display for IncidentKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Move(endpoint) => write!(f, "endpoint {endpoint} moved"),
            Self::Vacant(endpoint) => write!(f, "endpoint {endpoint} is not served"),
            Self::NodeLost(node) => write!(f, "node {node} lost"),
            Self::ServiceDown(node, service) => write!(f, "service {service} fails on node {node}"),
            Self::NodeUnwell(node) => write!(f, "node {node} is unhealthy"),
            Self::Voters => f.write_str("voters changed"),
            Self::Roster => f.write_str("servers or operators changed"),
            Self::OutboundFlood(node) => write!(f, "node {node} sends a SYN flood"),
            Self::InboundFlood(node) => write!(f, "node {node} receives a SYN flood"),
            Self::SensorBlind(node) => write!(f, "a flood sensor failed on node {node}"),
            Self::Isolated(node) => write!(f, "node {node} was isolated"),
            Self::HostKey(node) => write!(f, "the SSH host key of node {node} changed"),
            Self::Demoted(node) => write!(f, "node {node} is demoted"),
            Self::Neglect(node) => write!(f, "leader {node} did not commit required changes"),
            Self::Trial => f.write_str("a test notification"),
            Self::LockedOut(node) => write!(f, "node {node} cannot be reached by SSH"),
            Self::Drill(endpoint) => write!(f, "drill of endpoint {endpoint}"),
            Self::Diverged(node) => write!(f, "the state of node {node} differs from the majority's"),
            Self::Copied(node) => write!(f, "two servers have the key of {node}"),
            Self::RoutingFailed(endpoint) => write!(f, "the routing of endpoint {endpoint} needs attention"),
            Self::Certificate(node, name) => write!(f, "certificate {name} needs attention on node {node}"),
            Self::ForwardingFailed(node) => write!(f, "node {node} cannot forward visitors"),
            Self::Database(name) => {
                write!(f, "database {name} is not protected against the loss of a server")
            }
            Self::DatabaseDown(name) => write!(f, "database {name} is down"),
            Self::Backup(name) => write!(f, "backup {name} needs attention"),
            Self::Files(name) => write!(f, "directory {name} needs attention"),
            Self::Firewall(node) => write!(f, "the firewall of node {node} needs attention"),
            Self::Integrity(node) => write!(f, "system files changed on node {node}"),
            Self::Access(node) => write!(f, "SSH access to node {node} changed"),
            Self::LoginFails(node) => write!(f, "SSH logins to node {node} fail"),
            Self::OpenPorts(node) => write!(f, "node {node} has unexpected open ports"),
            Self::Rebuild(node) => write!(f, "rebuild of node {node}"),
            Self::Locked(node) => write!(f, "node {node} is locked by its provider"),
            Self::Configuration(name) => write!(f, "the configuration files {name} need attention"),
            Self::ErrorPage(endpoint) => write!(f, "visitors of {endpoint} see the error page"),
            Self::Recovery => f.write_str("the mesh was recovered"),
            Self::OrderRefused(key) => write!(f, "operator command refused (key {key:?})"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The log index at which it was opened. Users see it as the incident number.
    pub id: u64,
    pub matter: IncidentKind,
    /// By the clock of the leader that recorded it.
    pub opened_unix_ms: u64,
    pub closed_unix_ms: Option<u64>,
    pub lines: Vec<Line>,
    /// Lines that exceeded [`INCIDENT_LINES_MAX`].
    pub lines_dropped: u32,
}

/// One line of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub unix_ms: u64,
    /// The line as text, in mesh version 1.
    pub text: String,
    /// The line as a code, from version 2 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub remark: Option<IncidentText>,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remark {
            Some(incident_text) => incident_text.fmt(f),
            None => f.write_str(&self.text),
        }
    }
}

impl Line {
    /// A line as a mesh of `version` stores it.
    pub(crate) fn new(version: MeshVersion, unix_ms: u64, incident_text: IncidentText) -> Self {
        let (text, incident_text) = stored(version, incident_text);
        let fits =
            |incident_text: &IncidentText| codec::encode(incident_text, INCIDENT_TEXT_BYTES_MAX).is_ok();
        let incident_text = incident_text
            .map(|incident_text| if fits(&incident_text) { incident_text } else { IncidentText::TooLong });
        Self { unix_ms, text: bounded_text(&text), remark: incident_text }
    }

    /// A line given as text, as in mesh version 1.
    pub(crate) fn written(unix_ms: u64, text: &str) -> Self {
        Self { unix_ms, text: bounded_text(text), remark: None }
    }

    /// Whether two lines are equal. A code equals the text that version 1 stored for it. The present wording
    /// is never compared, because it differs between releases.
    pub(crate) fn repeats(&self, other: &Self) -> bool {
        match (&self.remark, &other.remark) {
            (Some(code), Some(other)) => code == other,
            (Some(code), None) => bounded_text(&format!("{code:#}")) == other.text,
            (None, Some(code)) => bounded_text(&format!("{code:#}")) == self.text,
            (None, None) => self.text == other.text,
        }
    }

    fn is_empty(&self) -> bool {
        self.text.is_empty() && self.remark.is_none()
    }
}

/// The stored incidents, by ID. Every log entry clones the state, so the clones share them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incidents(BTreeMap<u64, Arc<Incident>>);

impl Incidents {
    /// Oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Incident> {
        self.0.values().map(Arc::as_ref)
    }

    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Incident> {
        self.0.get(&id).map(Arc::as_ref)
    }

    /// The open incident about `kind`.
    #[must_use]
    pub fn open(&self, kind: &IncidentKind) -> Option<&Incident> {
        self.iter().rev().find(|i| i.closed_unix_ms.is_none() && i.matter == *kind)
    }

    fn open_mut(&mut self, kind: &IncidentKind) -> Option<&mut Incident> {
        let open = |i: &&mut Arc<Incident>| i.closed_unix_ms.is_none() && i.matter == *kind;
        self.0.values_mut().rev().find(open).map(Arc::make_mut)
    }

    /// Appends a line to the open incident about `kind`, or opens one with the ID `index`. Skips a repeat
    /// of the last line, which a new leader may propose before it has applied the original.
    pub(crate) fn note(&mut self, index: u64, kind: &IncidentKind, line: Line) {
        if let Some(incident) = self.open_mut(kind) {
            if incident.lines.last().is_none_or(|last| !last.repeats(&line)) {
                incident.push(line);
            }
            return;
        }
        self.make_room();
        let incident = Incident {
            id: index,
            matter: kind.clone(),
            opened_unix_ms: line.unix_ms,
            closed_unix_ms: None,
            lines: alloc::vec![line],
            lines_dropped: 0,
        };
        self.0.insert(index, Arc::new(incident));
    }

    /// Closes the open incident about `kind`, if any, and appends `line` unless it is empty.
    pub(crate) fn close(&mut self, kind: &IncidentKind, line: Line) {
        if let Some(incident) = self.open_mut(kind) {
            incident.closed_unix_ms = Some(line.unix_ms);
            if !line.is_empty() {
                incident.push(line);
            }
        }
    }

    /// Replaces codes by what release 0.1.0 would have stored, for clients of that release.
    pub(crate) fn use_first_wording(&mut self) {
        let has_codes = |incident: &Arc<Incident>| incident.lines.iter().any(|line| line.remark.is_some());
        for incident in self.0.values_mut().filter(|incident| has_codes(incident)) {
            let incident = Arc::make_mut(incident);
            if let IncidentKind::Diverged(node) | IncidentKind::Copied(node) = incident.matter {
                incident.matter = IncidentKind::NodeUnwell(node);
            }
            for line in &mut incident.lines {
                if let Some(incident_text) = line.remark.take() {
                    *line = Line::new(MeshVersion::default(), line.unix_ms, incident_text);
                }
            }
        }
    }

    fn make_room(&mut self) {
        if self.0.len() < INCIDENTS_MAX {
            return;
        }
        if let Some(id) = self.most_repeated().or_else(|| self.0.keys().next().copied()) {
            self.0.remove(&id);
        }
    }

    /// The oldest closed incident of the most frequent matter, so that a recurring event cannot evict other
    /// incidents.
    fn most_repeated(&self) -> Option<u64> {
        let mut closed: BTreeMap<&IncidentKind, (usize, u64)> = BTreeMap::new();
        for incident in self.0.values().filter(|i| i.closed_unix_ms.is_some()) {
            closed.entry(&incident.matter).or_insert((0, incident.id)).0 += 1;
        }
        closed.into_values().min_by_key(|(count, oldest)| (usize::MAX - count, *oldest)).map(|(_, id)| id)
    }
}

impl Incident {
    fn push(&mut self, line: Line) {
        if self.lines.len() < INCIDENT_LINES_MAX {
            self.lines.push(line);
        } else {
            self.lines_dropped = self.lines_dropped.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_event_of_the_same_matter_adds_a_line() {
        let mut all = Incidents::default();
        all.note(3, &IncidentKind::Voters, Line::written(10, "one"));
        all.note(4, &IncidentKind::Voters, Line::written(11, "two"));
        assert_eq!(all.iter().map(|i| i.lines.len()).collect::<Vec<_>>(), [2]);
        all.close(&IncidentKind::Voters, Line::written(12, "over"));
        all.note(5, &IncidentKind::Voters, Line::written(13, "again"));
        assert_eq!(all.iter().count(), 2);
    }

    #[test]
    fn a_repeat_of_the_last_line_is_skipped() {
        let mut all = Incidents::default();
        for (index, text) in [(3, "b is silent"), (4, "b is silent"), (5, "b is back"), (6, "b is silent")] {
            all.note(index, &IncidentKind::NodeLost(NodeId(2)), Line::written(index, text));
        }
        let lines: Vec<&str> = all.iter().flat_map(|i| &i.lines).map(|line| line.text.as_str()).collect();
        assert_eq!(lines, ["b is silent", "b is back", "b is silent"]);
    }

    #[test]
    fn a_recurring_incident_does_not_evict_others() {
        let mut all = Incidents::default();
        all.note(0, &IncidentKind::Voters, Line::written(0, "the one that counts"));
        all.close(&IncidentKind::Voters, Line::written(0, ""));
        for i in 1..2_000_u64 {
            let kind = IncidentKind::OutboundFlood(NodeId(i % 2));
            all.note(i, &kind, Line::written(i, "again"));
            all.close(&kind, Line::written(i, "over"));
        }
        assert_eq!(all.iter().count(), INCIDENTS_MAX);
        assert!(all.get(0).is_some() && all.get(1_999).is_some() && all.get(1).is_none());
    }

    #[test]
    fn storms_stay_bounded_and_closed_incidents_make_room_first() {
        let mut all = Incidents::default();
        all.note(0, &IncidentKind::NodeLost(NodeId(0)), Line::written(0, "still open"));
        for i in 1..2_000_u64 {
            let kind = IncidentKind::NodeLost(NodeId(i));
            all.note(i, &kind, Line::written(i, "lost"));
            all.close(&kind, Line::written(i, "back"));
        }
        assert_eq!(all.iter().count(), INCIDENTS_MAX);
        assert!(all.get(0).is_some());
        for i in 0..1_000 {
            all.note(9_999, &IncidentKind::NodeLost(NodeId(0)), Line::written(0, ["x", "y"][i % 2]));
        }
        assert_eq!(all.get(0).unwrap().lines.len(), INCIDENT_LINES_MAX);
    }
}
