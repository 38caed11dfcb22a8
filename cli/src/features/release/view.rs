//! What the comparisons of the servers say.

use super::json::{Difference, ReleaseState, Releases, Server, SyncResult};
use super::newer::{self, Loss};
use crate::agreement::Agreement;
use crate::words::{hex, terminal_safe};
use std::collections::BTreeMap;
use stead_proto::features::release::{Comparison, Ending};
use stead_proto::id::NodeId;
use stead_proto::state::State;

const SYNC: &str = "`stead sync` shows all differences, and copies if you agree.";

/// The problems that have outlasted a deployment, or those that have not.
pub(crate) fn problems(agreement: &Agreement<'_>, are_lasting: bool) -> Vec<String> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let problem = |node| {
        let seen = agreement
            .recent_report_of(node)?
            .release()
            .filter(|seen| seen.needs_operator() == are_lasting)?;
        let comparison = seen.comparison.as_ref()?;
        let text = describe(state, node, comparison)?;
        Some(if comparison.problem.is_some() {
            text
        } else {
            format!("{text} {}", advice(state, node, comparison))
        })
    };
    state.trusted().filter(|node| state.has_release(*node)).filter_map(problem).collect()
}

/// What to do about a difference.
pub(super) fn advice(state: &State, node: NodeId, comparison: &Comparison) -> String {
    match newer::loss(state, node, comparison) {
        Loss::Newer => newer::choice(&state.name_of(node), &state.name_of(comparison.other)),
        Loss::PerhapsNewer | Loss::NothingNewer => SYNC.into(),
    }
}

/// A sentence, unless all is well.
pub(super) fn describe(state: &State, node: NodeId, comparison: &Comparison) -> Option<String> {
    let what = comparison.describe(&state.name_of(comparison.other))?;
    Some(terminal_safe(&format!("{} {what}.", state.name_of(node))))
}

pub(super) fn releases(
    state: &State,
    from: NodeId,
    comparisons: &BTreeMap<NodeId, Comparison>,
    endings: &BTreeMap<NodeId, Ending>,
) -> Releases {
    let silent = Comparison { problem: Some("does not answer".into()), ..Comparison::default() };
    let servers = state.trusted().filter(|node| state.has_release(*node));
    let server =
        |node| server(state.name_of(node), comparisons.get(&node).unwrap_or(&silent), endings.get(&node));
    let both = state.releases.approved.zip(comparisons.get(&from));
    Releases {
        from: state.name_of(from),
        approved: both.is_some_and(|(approved, source)| approved.fingerprint == source.fingerprint)
            && state.servers_without_approved_release().is_empty(),
        servers: servers.map(server).collect(),
    }
}

fn server(node: String, comparison: &Comparison, ending: Option<&Ending>) -> Server {
    let (result, failure) = match ending {
        Some(Ending::Tested) => (Some(SyncResult::Installed), None),
        Some(Ending::Untested) => (Some(SyncResult::InstalledUntested), None),
        Some(Ending::Failed(why)) => (Some(SyncResult::Failed), Some(terminal_safe(why))),
        Some(Ending::Stored(_) | Ending::Same) | None => (None, None),
    };
    let differences = comparison.differences.iter();
    Server {
        node,
        state: match (&comparison.problem, comparison.count) {
            (Some(_), _) => ReleaseState::Unknown,
            (None, 0) => ReleaseState::Same,
            (None, _) => ReleaseState::Differs,
        },
        fingerprint: comparison.problem.is_none().then(|| hex(&comparison.fingerprint)),
        differences: differences
            .map(|it| Difference { name: terminal_safe(&it.name), kind: it.kind.as_str() })
            .collect(),
        difference_count: comparison.count,
        problem: comparison.problem.as_deref().map(terminal_safe),
        result,
        failure,
    }
}
