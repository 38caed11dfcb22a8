//! What the comparisons of the servers say.

use super::json::{Difference, ReleaseState, Releases, Server, SyncResult};
use crate::words::{hex, terminal_safe};
use std::collections::BTreeMap;
use stead_proto::features::release::{Comparison, Ending};
use stead_proto::id::NodeId;
use stead_proto::state::State;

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
        has_failed: endings.values().any(|ending| matches!(ending, Ending::Failed(_))),
        is_rehearsed: state.site.rehearses(),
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
