//! Incidents: the replicated, human-readable record of each event from start to end.
//!
//! **Invariant.** Bounded: at most [`INCIDENTS_MAX`] are kept, each with at most [`INCIDENT_LINES_MAX`]
//! lines. The oldest *closed* incident of the most frequent matter is evicted first.

pub use super::incident_kinds::IncidentKind;
pub use super::incident_table::{Ends, Lines, Traits, Urgency};

use super::State;
use crate::codec::{
    self,
    versions::{MeshVersion, is_default},
};
use crate::incident_text::IncidentText;
use crate::limits::{INCIDENT_LINES_MAX, INCIDENT_TEXT_BYTES_MAX, INCIDENTS_MAX};
use crate::rules::Rule;
use crate::sentences::stored;
use crate::text::bounded_text;
use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec::Vec};
use core::fmt;
use serde::{Deserialize, Serialize};

impl IncidentKind {
    /// Whether recipients are notified.
    #[must_use]
    pub const fn is_notified(&self) -> bool {
        !matches!(self.traits().urgency, Urgency::Silent)
    }

    /// Whether the site is down, or visitors may not reach it.
    #[must_use]
    pub const fn is_outage(&self) -> bool {
        matches!(self.traits().urgency, Urgency::Outage)
    }

    /// Whether the notification should wake the operator.
    #[must_use]
    pub const fn is_urgent(&self) -> bool {
        !matches!(self.traits().urgency, Urgency::Silent | Urgency::Normal)
    }
}

/// The title, with IDs for nodes.
impl fmt::Display for IncidentKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.title(&|node| format!("{node}")))
    }
}

impl State {
    /// The title of an incident, with the names of nodes and operators.
    #[must_use]
    pub fn title_of(&self, kind: &IncidentKind) -> String {
        if let IncidentKind::OrderRefused(key) = kind
            && let Some(operator) = self.operators.get(key)
        {
            return format!("command of operator {} refused", operator.name);
        }
        kind.title(&|node| self.name_of(node))
    }

    /// A *notice* is a line that is told once, and keeps no incident open. Returns it until the log has it.
    pub(crate) fn untold(
        &self,
        kind: IncidentKind,
        notice: IncidentText,
    ) -> Option<(IncidentKind, IncidentText)> {
        let is_told = self.incidents.has_told(&kind, &Line::new(self.version, 0, notice.clone()));
        (!is_told || !Rule::Notice.holds()).then_some((kind, notice))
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
        self.iter().rev().find(|incident| incident.closed_unix_ms.is_none() && incident.matter == *kind)
    }

    /// Whether an incident about `kind` has this line, or is open and has no room for it.
    pub(crate) fn has_told(&self, kind: &IncidentKind, line: &Line) -> bool {
        let has_it = |incident: &Incident| {
            let is_full = incident.closed_unix_ms.is_none() && incident.lines_dropped > 0;
            is_full || incident.lines.iter().any(|told| told.repeats(line))
        };
        self.iter().filter(|incident| incident.matter == *kind).any(has_it)
    }

    fn open_mut(&mut self, kind: &IncidentKind) -> Option<&mut Incident> {
        let open =
            |incident: &&mut Arc<Incident>| incident.closed_unix_ms.is_none() && incident.matter == *kind;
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
        for incident in self.0.values().filter(|incident| incident.closed_unix_ms.is_some()) {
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
    use crate::id::NodeId;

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
