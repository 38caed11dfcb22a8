//! Each backup, on each server that makes it.

use super::json::{Backup, BackupState, Snapshot};
use crate::agreement::Agreement;
use crate::words::terminal_safe;
use stead_proto::features::backup::{self, BackupSeen};
use stead_proto::id::{Name, NodeId};
use stead_proto::state::State;

pub(crate) fn backups(agreement: &Agreement<'_>) -> Vec<Backup> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let on_servers = |name: Name| {
        let named = state.site.servers_of_backup(&name).into_iter().flatten();
        named.map(move |node| backup(agreement, state, &name, node.as_str()))
    };
    state.site.backup_names().into_iter().flat_map(on_servers).collect()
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

fn proven_by_others(agreement: &Agreement<'_>, state: &State, name: &Name, node: NodeId) -> Option<u64> {
    let provers = state.backup_servers(name).into_iter();
    provers.filter_map(|prover| backup_seen(agreement, prover, name)?.proven_of.get(&node).copied()).max()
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
        proven_unix_ms: seen.proven_unix_ms.or_else(|| proven_by_others(agreement, state, name, id?)),
        restorable_unix_ms: seen.restorable_unix_ms,
        problem: problem.map(|problem| format!("{node} {problem}")),
    }
}
