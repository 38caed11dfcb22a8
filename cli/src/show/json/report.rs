//! The JSON of `stead report`, which [`crate::report`] builds and renders.

use super::{EndpointState, Health, Incident, IsolatedNode};
use serde::{Serialize, Serializer};

/// `report`: the events of a period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The mesh ID, 64 hexadecimal digits.
    pub cluster: String,
    /// The start of the period.
    pub since_unix_ms: u64,
    /// The end of the period: now.
    pub until_unix_ms: u64,
    /// `ok`, `degraded`, or `no-quorum`, now.
    pub health: Health,
    /// The main findings, in sentences.
    pub summary: Vec<String>,
    /// The most serious events of the period, at most five, in the order of time.
    pub highlights: Vec<String>,
    /// What is left to do, the most urgent first.
    pub to_do: Vec<String>,
    /// The endpoints.
    pub endpoints: Vec<ReportedEndpoint>,
    /// The nodes, by ID.
    pub nodes: Vec<ReportedNode>,
    /// The security of each node, now.
    pub hosts: Vec<super::Host>,
    /// The isolations in the period.
    pub cut_off: Vec<IsolatedNode>,
    /// The incidents in the period, the oldest first.
    pub incidents: Vec<Incident>,
    /// The nodes whose histories were used.
    pub observers: Vec<String>,
    /// The timeline.
    pub course: ReportTimeline,
}

/// An endpoint during the period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportedEndpoint {
    /// Its name in site.toml.
    pub name: String,
    /// The public address.
    pub address: String,
    /// Its state now.
    pub state: EndpointState,
    /// The current holder.
    pub holder: Option<String>,
    /// The number of recorded takeovers.
    pub moves: usize,
    /// The total outage; `null` without a history.
    pub unserved_ms: Option<u64>,
    /// The outages, the oldest first.
    pub outages: Vec<Outage>,
}

/// An interval in which an endpoint was unserved for some or all of the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// The start of the interval.
    pub from_unix_ms: u64,
    /// The end of the interval.
    pub to_unix_ms: u64,
    /// The total outage within it.
    pub unserved_ms: u64,
    /// What happened at that time, by the incidents; `null` if none is stored.
    pub cause: Option<String>,
}

/// A node during the period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportedNode {
    /// The node's name.
    pub name: String,
    /// Its current state, in one or two words.
    pub state: NodeCondition,
    /// How long its peers did not hear from it; `null` without a history.
    pub silent_ms: Option<u64>,
    /// Its peak of outbound SYNs per second.
    pub out_peak: u32,
    /// The time of the outbound peak.
    pub out_peak_unix_ms: Option<u64>,
    /// Its peak of inbound SYNs per second.
    pub inbound_peak: u32,
    /// The time of the inbound peak.
    pub inbound_peak_unix_ms: Option<u64>,
}

/// The present state of a node in a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeCondition {
    Isolated,
    Unreachable,
    Drained,
    Unhealthy,
    Disagrees,
    /// With the endpoints that it serves.
    Healthy(Vec<String>),
}

impl Serialize for NodeCondition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Isolated => serializer.serialize_str("cut off"),
            Self::Unreachable => serializer.serialize_str("silent"),
            Self::Drained => serializer.serialize_str("drained"),
            Self::Unhealthy => serializer.serialize_str("unwell"),
            Self::Disagrees => serializer.serialize_str("disagrees"),
            Self::Healthy(serves) if serves.is_empty() => serializer.serialize_str("well"),
            Self::Healthy(serves) => serializer.serialize_str(&format!("well, serves {}", serves.join(", "))),
        }
    }
}

/// A timeline of equal intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReportTimeline {
    /// The length of each interval.
    pub span_ms: u64,
    /// The intervals, the oldest first. Those that no node observed are omitted.
    pub stretches: Vec<TimelineInterval>,
}

/// One interval of the timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimelineInterval {
    /// Its beginning.
    pub from_unix_ms: u64,
    /// How much of it was observed.
    pub seen_ms: u64,
    /// The nodes, by ID.
    pub nodes: Vec<NodeInterval>,
    /// Endpoints that were not always served.
    pub unserved: Vec<Unserved>,
}

/// A node in one interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeInterval {
    /// The node's name.
    pub node: String,
    /// Its peak of outbound SYNs per second.
    pub out: u32,
    /// Its peak of inbound SYNs per second.
    pub inbound: u32,
    /// How long its peers did not hear from it.
    pub silent_ms: u64,
}

/// An endpoint's outage in one interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Unserved {
    /// The endpoint's name.
    pub endpoint: String,
    /// The length of the outage.
    pub ms: u64,
}
