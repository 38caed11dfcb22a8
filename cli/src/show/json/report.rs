//! What `stead report` tells.

use super::{CutOff, Health, Incident};
use serde::Serialize;

/// `report`: what happened in a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The mesh's identity, 64 hexadecimal digits.
    pub cluster: String,
    /// Where it begins.
    pub since_unix_ms: u64,
    /// Where it ends: now.
    pub until_unix_ms: u64,
    /// `ok`, `degraded`, or `no-quorum`, now.
    pub health: Health,
    /// What matters, in sentences.
    pub summary: Vec<String>,
    /// What is left to do, the most urgent first.
    pub to_do: Vec<String>,
    /// The endpoints.
    pub endpoints: Vec<ReportedEndpoint>,
    /// The nodes, by id.
    pub nodes: Vec<ReportedNode>,
    /// Who was cut off in that time, and on whose word.
    pub cut_off: Vec<CutOff>,
    /// What happened in that time, the oldest first.
    pub incidents: Vec<Incident>,
    /// Whose history it is told from.
    pub observers: Vec<String>,
    /// How it went, stretch by stretch.
    pub course: Course,
}

/// An endpoint in that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportedEndpoint {
    /// What the site calls it.
    pub name: String,
    /// The public address.
    pub address: String,
    /// `served`, `holding-page`, `contested`, `unsure` or `vacant`, now.
    pub state: &'static str,
    /// Who holds it now.
    pub holder: Option<String>,
    /// How often its holder changed, as far as that is on record.
    pub moves: usize,
    /// For how long nobody served it; `null` if nobody kept a history.
    pub unserved_ms: Option<u64>,
    /// When that was, the oldest first.
    pub outages: Vec<Outage>,
}

/// A time in which an endpoint was not served, or not always.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// Not before.
    pub from_unix_ms: u64,
    /// Not after.
    pub to_unix_ms: u64,
    /// For how long nobody served it.
    pub unserved_ms: u64,
}

/// A node in that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReportedNode {
    /// What people call it.
    pub name: String,
    /// How it is now, in a word or two.
    pub state: String,
    /// For how long the others did not hear it; `null` if nobody kept a history.
    pub silent_ms: Option<u64>,
    /// The most SYNs in a second that it sent.
    pub out_peak: u32,
    /// When.
    pub out_peak_unix_ms: Option<u64>,
    /// The most SYNs in a second that it received.
    pub inbound_peak: u32,
    /// When.
    pub inbound_peak_unix_ms: Option<u64>,
}

/// A course of time in stretches of one length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Course {
    /// How long each is.
    pub span_ms: u64,
    /// The oldest first; those that nobody saw are missing.
    pub stretches: Vec<CourseStretch>,
}

/// One stretch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CourseStretch {
    /// Its beginning.
    pub from_unix_ms: u64,
    /// For how much of it somebody was there to see.
    pub seen_ms: u64,
    /// The nodes, by id.
    pub nodes: Vec<SeenNode>,
    /// Endpoints that were not always served.
    pub unserved: Vec<Unserved>,
}

/// A node in one stretch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SeenNode {
    /// What people call it.
    pub node: String,
    /// The most SYNs in a second that it sent.
    pub out: u32,
    /// The most SYNs in a second that it received.
    pub inbound: u32,
    /// For how long the others did not hear it.
    pub silent_ms: u64,
}

/// That an endpoint was not always served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Unserved {
    /// Which.
    pub endpoint: String,
    /// For how long.
    pub ms: u64,
}
