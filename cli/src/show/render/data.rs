//! The tables of databases, directories and backups.

use super::paint::Paint;
use super::table::Table;
use crate::json::{Backup, Database, Files};
use crate::words::{ago, size, span};

pub(crate) fn databases(databases: &[Database], paint: Paint) -> String {
    let mut table = Table::new(["database", "state", "port", "node", "part", "could take over"]);
    for database in databases {
        for one in &database.servers {
            let part = one.copied_percent.map_or(one.state.into(), |percent| format!("copying, {percent} %"));
            let is_primary = database.primary.as_ref() == Some(&one.node);
            let could = if is_primary {
                ""
            } else if one.synchronous {
                "yes"
            } else {
                "no"
            };
            let port = database.port.to_string();
            table.row([
                database.name.clone(),
                database.state.into(),
                port,
                one.node.clone(),
                part,
                could.into(),
            ]);
        }
    }
    table.render(paint)
}

pub(super) fn files(all: &[Files], paint: Paint) -> String {
    let mut table =
        Table::new(["directory", "node", "state", "files", "size", "skipped", "waiting", "behind"]);
    for one in all {
        table.row([
            one.name.clone(),
            one.node.clone(),
            one.state.into(),
            one.count.to_string(),
            size(one.bytes),
            one.skipped.to_string(),
            one.waiting.to_string(),
            one.behind_ms.map(|ms| span(ms.into())).unwrap_or_default(),
        ]);
    }
    table.render(paint)
}

pub(crate) fn backups(backups: &[Backup], paint: Paint, now_unix_ms: u64) -> String {
    let mut table = Table::new(["backup", "node", "state", "newest", "size", "snapshots", "proven", "now"]);
    let age = |unix_ms: Option<u64>| unix_ms.map(|at| ago(at, now_unix_ms)).unwrap_or_default();
    for one in backups {
        table.row([
            one.name.clone(),
            one.node.clone(),
            one.state.into(),
            age(one.newest.as_ref().map(|newest| newest.unix_ms)),
            one.newest.as_ref().map(|newest| size(newest.bytes)).unwrap_or_default(),
            one.count.to_string(),
            age(one.proven_unix_ms),
            backup_step(one),
        ]);
    }
    table.render(paint)
}

/// Such as `dumping 20 MB`.
pub(crate) fn backup_step(backup: &Backup) -> String {
    match backup.step_bytes {
        0 => backup.step.into(),
        bytes => format!("{} {}", backup.step, size(bytes)),
    }
}
