//! Each backup, on each server that makes it.

use super::json::{Backup, BackupState, Snapshot};
use crate::agreement::Agreement;
use crate::words::terminal_safe;
use stead_proto::features::backup::{self, BackupSeen};
use stead_proto::id::{Name, NodeId};
use stead_proto::state::State;

pub(crate) fn backups(agreement: &Agreement<'_>) -> Vec<Backup> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let on_servers = |name| {
        let named = state.site.backups.get(name).into_iter().flat_map(|spec| &spec.servers);
        named.map(move |node| backup(agreement, state, name, node.as_str()))
    };
    state.site.backups.keys().flat_map(on_servers).collect()
}

/// What a node has reported recently.
pub(crate) fn backup_seen<'a>(
    agreement: &Agreement<'a>,
    node: NodeId,
    name: &Name,
) -> Option<&'a BackupSeen> {
    agreement.recent_report_of(node)?.backups.get(name)
}

pub(crate) fn snapshot(node: &str, snapshot: &backup::Snapshot) -> Snapshot {
    Snapshot {
        id: terminal_safe(&snapshot.id),
        node: node.into(),
        from: terminal_safe(&snapshot.from),
        unix_ms: snapshot.unix_ms,
        bytes: snapshot.bytes,
    }
}

fn backup(agreement: &Agreement<'_>, state: &State, name: &Name, node: &str) -> Backup {
    let id =
        state.member_named(node).map(|member| member.id).filter(|id| state.backup_servers(name).contains(id));
    let reported = id.and_then(|id| backup_seen(agreement, id, name));
    let seen = reported.cloned().unwrap_or_default();
    let problem = match id {
        None => Some(format!("makes no backup {name}, because it is isolated, on probation or removed")),
        Some(_) => seen.problem.as_deref().map(terminal_safe),
    };
    Backup {
        name: name.to_string(),
        node: node.into(),
        state: match (&problem, reported, &seen.newest) {
            (Some(_), ..) => BackupState::Failing,
            (None, None, _) => BackupState::Unknown,
            (None, Some(_), None) => BackupState::Pending,
            (None, Some(_), Some(_)) => BackupState::Ok,
        },
        step: seen.step.as_str(),
        step_bytes: seen.step_bytes,
        count: seen.snapshots,
        newest: seen.newest.map(|newest| snapshot(node, &newest)),
        proven_unix_ms: seen.proven_unix_ms,
        restorable_unix_ms: seen.restorable_unix_ms,
        problem: problem.map(|problem| format!("{node} {problem}")),
    }
}
