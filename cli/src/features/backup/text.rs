//! The table of backups.

use super::json::Backup;
use crate::render::{Paint, Table};
use crate::words::{ago, size};

pub(crate) fn table(backups: &[Backup], paint: Paint, now_unix_ms: u64) -> String {
    let mut table = Table::new(["backup", "node", "state", "newest", "size", "snapshots", "proven", "now"]);
    let age = |unix_ms: Option<u64>| unix_ms.map(|at| ago(at, now_unix_ms)).unwrap_or_default();
    for one in backups {
        table.row([
            one.name.clone(),
            one.node.clone(),
            one.state.to_string(),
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
