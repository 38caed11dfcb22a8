//! Incidents: the replicated, human-readable record of one event from first sign to end.
//!
//! **Invariant.** Bounded: at most [`INCIDENTS_MAX`] are kept, each with at most [`INCIDENT_LINES_MAX`]
//! lines; the oldest *closed* one of the matter that has most makes room first.

use crate::codec::{
    self,
    versions::{MeshVersion, is_default},
};
use crate::id::{Name, NodeId, PublicKey};
use crate::limits::{INCIDENT_LINES_MAX, INCIDENTS_MAX, REMARK_BYTES_MAX};
use crate::remark::Remark;
use crate::sentences::stored;
use crate::text::bounded_text;
use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec::Vec};
use core::fmt;
use serde::{Deserialize, Serialize};

/// What an incident is about. Together with the incident's openness it is its identity: while one is
/// open, a second sign of the same matter becomes a line of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Matter {
    /// An endpoint changed its holder.
    Move(Name),
    /// Nobody holds an endpoint.
    Vacant(Name),
    /// A node is not reached by most of the others.
    NodeLost(NodeId),
    /// A service fails on a node.
    ServiceDown(NodeId, Name),
    /// A node calls itself unwell.
    NodeUnwell(NodeId),
    /// The set of voters changed.
    Voters,
    /// Orders of one key were refused.
    OrderRefused(PublicKey),
    /// An operator changed who belongs to the mesh, or as what.
    Roster,
    /// A node sends a SYN flood.
    OutboundFlood(NodeId),
    /// A node is flooded with SYNs.
    InboundFlood(NodeId),
    /// A node lost a sensor that it had, or somebody meddled with one.
    SensorBlind(NodeId),
    /// A node was cut off.
    Isolated(NodeId),
    /// The SSH host key of a node is another one than it was.
    HostKey(NodeId),
    /// A node may neither lead nor serve for a while.
    Demoted(NodeId),
    /// A leader left undone what has to be committed.
    Neglect(NodeId),
    /// An operator wants to see that notices arrive.
    Trial,
    /// Nobody gets to a node by SSH any more.
    LockedOut(NodeId),
    /// Most voters were lost, and the mesh went on without them.
    Recovery,
    /// An endpoint was moved and moved back, to see that it can be.
    Drill(Name),
    /// The state of a node is another one than that of most of the others.
    Diverged(NodeId),
    /// Two machines have the key of a node.
    Copied(NodeId),
    /// A DNS service or a provider does not route visitors to the holder of an endpoint, or would not to another node.
    RoutingFailed(Name),
}

impl fmt::Display for Matter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Move(endpoint) => write!(f, "endpoint {endpoint} moved"),
            Self::Vacant(endpoint) => write!(f, "nobody holds endpoint {endpoint}"),
            Self::NodeLost(node) => write!(f, "node {node} lost"),
            Self::ServiceDown(node, service) => write!(f, "service {service} fails on node {node}"),
            Self::NodeUnwell(node) => write!(f, "node {node} is unwell"),
            Self::Voters => f.write_str("voters changed"),
            Self::Roster => f.write_str("roster changed"),
            Self::OutboundFlood(node) => write!(f, "node {node} sends a SYN flood"),
            Self::InboundFlood(node) => write!(f, "node {node} is flooded with SYNs"),
            Self::SensorBlind(node) => write!(f, "node {node} lost a sensor"),
            Self::Isolated(node) => write!(f, "node {node} is cut off"),
            Self::HostKey(node) => write!(f, "node {node} has another SSH host key"),
            Self::Demoted(node) => write!(f, "node {node} is demoted"),
            Self::Neglect(node) => write!(f, "node {node} led and left things undone"),
            Self::Trial => f.write_str("a test of the notices"),
            Self::LockedOut(node) => write!(f, "node {node} cannot be reached by SSH"),
            Self::Drill(endpoint) => write!(f, "drill of endpoint {endpoint}"),
            Self::Diverged(node) => write!(f, "node {node} has another state"),
            Self::Copied(node) => write!(f, "two servers have the key of {node}"),
            Self::RoutingFailed(endpoint) => {
                write!(f, "visitors of endpoint {endpoint} are not routed to its server")
            }
            Self::Recovery => f.write_str("the mesh was recovered"),
            Self::OrderRefused(key) => write!(f, "order refused (key {key:?})"),
        }
    }
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The log index at which it was opened; its number for people.
    pub id: u64,
    /// What it is about.
    pub matter: Matter,
    /// When it was opened, in milliseconds since 1970 by the recording leader's clock.
    pub opened_unix_ms: u64,
    /// When it ended.
    pub closed_unix_ms: Option<u64>,
    /// What happened, in order.
    pub lines: Vec<Line>,
    /// How many lines did not fit any more.
    pub lines_dropped: u32,
}

/// One line of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// When, in milliseconds since 1970.
    pub unix_ms: u64,
    /// What, in a mesh of version 1.
    pub text: String,
    /// What, from version 2 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub remark: Option<Remark>,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remark {
            Some(remark) => remark.fmt(f),
            None => f.write_str(&self.text),
        }
    }
}

impl Line {
    /// A line as a mesh of `version` stores it.
    pub(crate) fn new(version: MeshVersion, unix_ms: u64, remark: Remark) -> Self {
        let (text, remark) = stored(version, remark);
        let fits = |remark: &Remark| codec::encode(remark, REMARK_BYTES_MAX).is_ok();
        let remark = remark.map(|remark| if fits(&remark) { remark } else { Remark::TooLong });
        Self { unix_ms, text: bounded_text(&text), remark }
    }

    /// A line in the words of a leader of version 1.
    pub(crate) fn written(unix_ms: u64, text: &str) -> Self {
        Self { unix_ms, text: bounded_text(text), remark: None }
    }

    /// Whether it says the same as another one, also as a code in place of the sentence that the first version stored. It never asks
    /// for the present words, which are not those of every release.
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

/// The incidents that the state remembers, by number. Each entry of the log makes a copy of the state: copies share them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incidents(BTreeMap<u64, Arc<Incident>>);

impl Incidents {
    /// By number, the oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Incident> {
        self.0.values().map(Arc::as_ref)
    }

    /// One of them.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Incident> {
        self.0.get(&id).map(Arc::as_ref)
    }

    /// The open one about this matter.
    #[must_use]
    pub fn open(&self, matter: &Matter) -> Option<&Incident> {
        self.iter().rev().find(|i| i.closed_unix_ms.is_none() && i.matter == *matter)
    }

    fn open_mut(&mut self, matter: &Matter) -> Option<&mut Incident> {
        let open = |i: &&mut Arc<Incident>| i.closed_unix_ms.is_none() && i.matter == *matter;
        self.0.values_mut().rev().find(open).map(Arc::make_mut)
    }

    /// Writes a line into the open incident about `matter`, or opens one under the number `index`. A line that is its last
    /// one already is not written again: a new leader says what it finds before it has learned that it was said.
    pub(crate) fn note(&mut self, index: u64, matter: &Matter, line: Line) {
        if let Some(incident) = self.open_mut(matter) {
            if incident.lines.last().is_none_or(|last| !last.repeats(&line)) {
                incident.push(line);
            }
            return;
        }
        self.make_room();
        let incident = Incident {
            id: index,
            matter: matter.clone(),
            opened_unix_ms: line.unix_ms,
            closed_unix_ms: None,
            lines: alloc::vec![line],
            lines_dropped: 0,
        };
        self.0.insert(index, Arc::new(incident));
    }

    /// Ends the open incident about `matter`, if there is one, with a last line if there is more to say.
    pub(crate) fn close(&mut self, matter: &Matter, line: Line) {
        if let Some(incident) = self.open_mut(matter) {
            incident.closed_unix_ms = Some(line.unix_ms);
            if !line.is_empty() {
                incident.push(line);
            }
        }
    }

    /// For readers of release 0.1.0: codes become what that release would have stored.
    pub(crate) fn say_in_first_words(&mut self) {
        let has_codes = |incident: &Arc<Incident>| incident.lines.iter().any(|line| line.remark.is_some());
        for incident in self.0.values_mut().filter(|incident| has_codes(incident)) {
            let incident = Arc::make_mut(incident);
            if let Matter::Diverged(node) | Matter::Copied(node) = incident.matter {
                incident.matter = Matter::NodeUnwell(node);
            }
            for line in &mut incident.lines {
                if let Some(remark) = line.remark.take() {
                    *line = Line::new(MeshVersion::default(), line.unix_ms, remark);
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

    /// The oldest closed incident of the matter that has most of them: who makes one thing happen over and over
    /// washes nothing else away.
    fn most_repeated(&self) -> Option<u64> {
        let mut closed: BTreeMap<&Matter, (usize, u64)> = BTreeMap::new();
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
    fn a_second_sign_of_the_same_matter_is_a_line_not_an_incident() {
        let mut all = Incidents::default();
        all.note(3, &Matter::Voters, Line::written(10, "one"));
        all.note(4, &Matter::Voters, Line::written(11, "two"));
        assert_eq!(all.iter().map(|i| i.lines.len()).collect::<Vec<_>>(), [2]);
        all.close(&Matter::Voters, Line::written(12, "over"));
        all.note(5, &Matter::Voters, Line::written(13, "again"));
        assert_eq!(all.iter().count(), 2);
    }

    #[test]
    fn what_two_leaders_say_one_after_the_other_is_one_line() {
        let mut all = Incidents::default();
        for (index, text) in [(3, "b is silent"), (4, "b is silent"), (5, "b is back"), (6, "b is silent")] {
            all.note(index, &Matter::NodeLost(NodeId(2)), Line::written(index, text));
        }
        let lines: Vec<&str> = all.iter().flat_map(|i| &i.lines).map(|line| line.text.as_str()).collect();
        assert_eq!(lines, ["b is silent", "b is back", "b is silent"]);
    }

    #[test]
    fn what_happens_over_and_over_washes_nothing_else_away() {
        let mut all = Incidents::default();
        all.note(0, &Matter::Voters, Line::written(0, "the one that counts"));
        all.close(&Matter::Voters, Line::written(0, ""));
        for i in 1..2_000_u64 {
            let matter = Matter::OutboundFlood(NodeId(i % 2));
            all.note(i, &matter, Line::written(i, "again"));
            all.close(&matter, Line::written(i, "over"));
        }
        assert_eq!(all.iter().count(), INCIDENTS_MAX);
        assert!(all.get(0).is_some() && all.get(1_999).is_some() && all.get(1).is_none());
    }

    #[test]
    fn storms_stay_bounded_and_closed_incidents_make_room_first() {
        let mut all = Incidents::default();
        all.note(0, &Matter::NodeLost(NodeId(0)), Line::written(0, "still open"));
        for i in 1..2_000_u64 {
            let matter = Matter::NodeLost(NodeId(i));
            all.note(i, &matter, Line::written(i, "lost"));
            all.close(&matter, Line::written(i, "back"));
        }
        assert_eq!(all.iter().count(), INCIDENTS_MAX);
        assert!(all.get(0).is_some());
        for i in 0..1_000 {
            all.note(9_999, &Matter::NodeLost(NodeId(0)), Line::written(0, ["x", "y"][i % 2]));
        }
        assert_eq!(all.get(0).unwrap().lines.len(), INCIDENT_LINES_MAX);
    }
}
