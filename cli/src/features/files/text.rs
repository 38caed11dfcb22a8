//! The table of directories.

use super::json::Files;
use crate::render::{Paint, Table};
use crate::words::{size, span};

pub(crate) fn table(all: &[Files], paint: Paint) -> String {
    let mut table =
        Table::new(["directory", "node", "state", "files", "size", "skipped", "waiting", "behind"]);
    for one in all {
        table.row([
            one.name.clone(),
            one.node.clone(),
            one.state.to_string(),
            one.count.to_string(),
            size(one.bytes),
            one.skipped.to_string(),
            one.waiting.to_string(),
            one.behind_ms.map(|ms| span(ms.into())).unwrap_or_default(),
        ]);
    }
    table.render(paint)
}
