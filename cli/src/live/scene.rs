//! How it was when somebody last answered, and how well that was heard.

use super::afar;
use crate::agreement::{Agreement, Answers, Heard};
use crate::json::{Incident, Mesh, Syn, Why};
use crate::view::{self, Trace, Traces};

/// When everybody was asked, and how long it took until all had answered or time was up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) unix_ms: u64,
    pub(crate) took_ms: u64,
}

/// All that can be shown, as values of `json`.
#[derive(Debug)]
pub(super) struct Scene {
    pub(super) asked: Asked,
    pub(super) hearing: Hearing,
    pub(super) mesh: Mesh,
    pub(super) syn: Syn,
    pub(super) traces: Vec<Trace>,
    /// All that are remembered, the newest first.
    pub(super) incidents: Vec<Incident>,
    pub(super) whys: Vec<Why>,
}

/// Who answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Hearing {
    /// How many were asked.
    pub(super) nodes: usize,
    /// How many answered here themselves.
    pub(super) here: usize,
    /// Of whom only others told, and who.
    pub(super) told: Vec<(String, String)>,
}

impl Scene {
    pub(super) fn of(answers: &Answers, asked: Asked, traces: &mut Traces) -> Self {
        let filled = afar::filled(answers);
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

/// What to do when nobody answers.
pub(super) fn advice(answers: &Answers) -> Vec<String> {
    view::mesh(&Agreement::of(answers)).advice
}

fn hearing(answers: &Answers) -> Hearing {
    let told = |heard: &Heard| Some((heard.name.to_string(), heard.via.as_ref()?.to_string()));
    Hearing {
        nodes: answers.len(),
        here: answers.values().filter(|heard| heard.answer.is_ok() && heard.via.is_none()).count(),
        told: answers.values().filter_map(told).collect(),
    }
}
