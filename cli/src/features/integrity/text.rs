//! Changes to a server's system files.

use crate::json::FileChange;
use crate::show::render::{Paint, Table};
use crate::words::date;

/// Enough of a digest to compare it by eye.
const DIGITS: usize = 12;

pub(crate) fn file_changes(changes: &[FileChange], paint: Paint) -> String {
    let mut table = Table::new(["change", "time", "sha256", "what"]);
    for FileChange { name, change, changed_unix_ms, sha256, .. } in changes {
        let is_file = name.starts_with('/') && !name.contains(" key SHA256:");
        let digest =
            sha256.iter().filter(|_| is_file).flat_map(|digest| digest.chars().take(DIGITS)).collect();
        table.row([(*change).into(), changed_unix_ms.map(date).unwrap_or_default(), digest, name.clone()]);
    }
    table.render(paint)
}
