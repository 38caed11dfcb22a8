//! Each database, with its primary and copies.

use super::json::{Database, DatabaseServer, DatabaseState};
use crate::agreement::Agreement;
use crate::json::Finding;
use stead_proto::features::database::spec::{DatabaseSpec, Engine};
use stead_proto::features::database::{DatabaseSeen, Problem, Record, Stage};
use stead_proto::id::{Name, NodeId};
use stead_proto::state::State;

pub(crate) fn databases(agreement: &Agreement<'_>) -> Vec<Database> {
    let Some(state) = agreement.state() else { return Vec::new() };
    state.site.databases.iter().map(|(name, spec)| database(agreement, state, name, spec)).collect()
}

fn database(agreement: &Agreement<'_>, state: &State, name: &Name, spec: &DatabaseSpec) -> Database {
    let (record, port) = (state.databases.get(name), spec.port);
    let last = |node| agreement.report_of(node)?.1.database(name);
    let recent = |node| agreement.recent_report_of(node)?.database(name);
    let server = |node: NodeId| {
        let stage = recent(node).map(|seen| seen.stage);
        let can_take_over = |record: &Record| {
            record.synced.contains(&node)
                && !state.is_quarantined(node)
                && recent(node).is_some_and(|seen| seen.can_take_over(record))
        };
        let primary =
            record.filter(|record| record.primary != node).and_then(|record| last(record.primary)?.position);
        let positions = primary
            .zip(last(node).and_then(|seen| seen.position))
            .filter(|(its, own)| its.timeline == own.timeline);
        let behind = positions.map(|(its, own)| its.lsn.saturating_sub(own.lsn));
        DatabaseServer {
            node: state.name_of(node),
            state: stage,
            synchronous: record.is_some_and(can_take_over),
            copied_percent: if let Some(Stage::Copying { percent }) = stage { Some(percent) } else { None },
            behind_bytes: behind.filter(|_| spec.engine() == Engine::Postgres),
            behind_commits: behind.filter(|_| spec.engine() == Engine::MariaDb),
        }
    };
    let servers: Vec<DatabaseServer> = state.database_servers(name).into_iter().map(server).collect();
    let primary = record.map(|record| state.name_of(record.primary));
    let serves = servers.iter().any(|server| {
        Some(&server.node) == primary.as_ref()
            && matches!(server.state, Some(Stage::Primary | Stage::Switching))
    });
    let has_copy = servers.iter().any(|server| server.synchronous);
    let is_unsafe = |seen: &DatabaseSeen| matches!(seen.problem, Some(Problem::Setting(_)));
    let has_unsafe_primary = record.and_then(|record| recent(record.primary)).is_some_and(is_unsafe);
    let overall = if primary.is_none() {
        DatabaseState::Pending
    } else if !serves {
        DatabaseState::Down
    } else if has_copy && !has_unsafe_primary {
        DatabaseState::Protected
    } else {
        DatabaseState::Unprotected
    };
    let mut database =
        Database { name: name.to_string(), port, state: overall, primary, servers, problems: Vec::new() };
    database.problems =
        super::findings::of_one(agreement, state, &database).iter().map(Finding::line).collect();
    database
}
