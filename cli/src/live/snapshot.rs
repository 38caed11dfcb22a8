//! The last known state of the mesh, and which nodes it came from.

use super::peer_reports;
use crate::agreement::{Agreement, Answers, NodeAnswer};
use crate::json::{Incident, Mesh, Syn, Why};
use crate::view::{self, Trace, Traces};

/// The start and duration of a round of queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) unix_ms: u64,
    pub(crate) took_ms: u64,
}

/// All displayable data, as `json` types.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) asked: Asked,
    pub(super) hearing: Coverage,
    pub(super) mesh: Mesh,
    pub(super) syn: Syn,
    pub(super) traces: Vec<Trace>,
    /// All stored incidents, newest first.
    pub(super) incidents: Vec<Incident>,
    pub(super) whys: Vec<Why>,
}

/// Which nodes answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Coverage {
    /// The number of nodes queried.
    pub(super) nodes: usize,
    /// The number of direct answers.
    pub(super) here: usize,
    /// Nodes known only through a peer: (node, peer).
    pub(super) told: Vec<(String, String)>,
}

impl Snapshot {
    pub(super) fn of(answers: &Answers, asked: Asked, traces: &mut Traces) -> Self {
        let filled = peer_reports::filled(answers);
        let agreement = Agreement::of(&filled);
        let state = agreement.state();
        let syn = view::syn(&agreement);
        traces.add(&syn);
        let names = state.into_iter().flat_map(|state| state.site.endpoints.keys());
        Self {
            asked,
            hearing: hearing(&filled),
            mesh: view::mesh(&agreement),
            traces: traces.of(&syn),
            syn,
            incidents: state.map(view::incidents).unwrap_or_default(),
            whys: names.filter_map(|name| view::why(&agreement, name)).collect(),
        }
    }
}

/// The advice to show when no node answers.
pub(super) fn advice(answers: &Answers) -> Vec<String> {
    view::mesh(&Agreement::of(answers)).advice
}

fn hearing(answers: &Answers) -> Coverage {
    let told = |heard: &NodeAnswer| Some((heard.name.to_string(), heard.via.as_ref()?.to_string()));
    Coverage {
        nodes: answers.len(),
        here: answers.values().filter(|heard| heard.answer.is_ok() && heard.via.is_none()).count(),
        told: answers.values().filter_map(told).collect(),
    }
}
