//! Each directory, on each server that shares it.

use super::json::{Files, FilesKind, FilesState, Omitted};
use crate::agreement::Agreement;
use crate::words::terminal_safe;
use stead_proto::features::files::spec;
use stead_proto::features::files::unsaved::UNSAVED_SINCE;
use stead_proto::id::{Name, NodeId};
use stead_proto::state::State;

pub(crate) fn files(agreement: &Agreement<'_>) -> Vec<Files> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let on_servers =
        |name| state.files_servers(name).into_iter().map(move |node| one(agreement, state, name, node));
    state.site.files.keys().flat_map(on_servers).collect()
}

fn one(agreement: &Agreement<'_>, state: &State, name: &Name, id: NodeId) -> Files {
    let reported = agreement.recent_report_of(id).and_then(|report| report.files.get(name));
    let (seen, node) = (reported.cloned().unwrap_or_default(), state.name_of(id));
    let has_all = seen.has_all(state.files_servers(name).len());
    let copy_behind_ms = seen.behind_ms.values().copied().max().filter(|_| has_all);
    let unsaved_ms = unsaved_ms(agreement, state, name, id);
    Files {
        name: name.to_string(),
        kind: match state.site.files.get(name).map(|spec| &spec.kind) {
            Some(spec::FilesKind::Sqlite { .. }) => FilesKind::Sqlite,
            Some(spec::FilesKind::Redis { .. }) => FilesKind::Redis,
            Some(spec::FilesKind::Mirror(_)) => FilesKind::Mirror,
            Some(spec::FilesKind::Directory) | None => FilesKind::Directory,
        },
        state: match (reported, &seen.problem) {
            (None, _) => FilesState::Unknown,
            (Some(_), Some(_)) => FilesState::Failing,
            (Some(_), None) if has_all => FilesState::Ok,
            (Some(_), None) => FilesState::Copying,
        },
        count: seen.files,
        bytes: seen.bytes,
        skipped: seen.skipped,
        omitted: seen
            .omitted
            .iter()
            .map(|one| Omitted { path: terminal_safe(&one.path), what: terminal_safe(&one.what) })
            .collect(),
        waiting: seen.waiting,
        behind_ms: copy_behind_ms
            .zip(unsaved_ms)
            .map(|(copy_ms, unsaved_ms)| copy_ms.saturating_add(unsaved_ms)),
        problem: seen.problem.map(|problem| format!("{node} {}", terminal_safe(&problem))),
        node,
    }
}

/// For how long the Redis of a server other than `id` may have changes only in its memory. `None` if an older mesh does not tell.
fn unsaved_ms(agreement: &Agreement<'_>, state: &State, name: &Name, id: NodeId) -> Option<u32> {
    let is_redis = matches!(state.site.files.get(name)?.kind, spec::FilesKind::Redis { .. });
    if is_redis && state.version < UNSAVED_SINCE {
        return None;
    }
    let others = state.files_servers(name).into_iter().filter(|node| *node != id);
    let all = others.filter_map(|node| agreement.recent_report_of(node)?.files.get(name)?.unsaved);
    Some(all.map(|unsaved| unsaved.ms).max().unwrap_or_default())
}
