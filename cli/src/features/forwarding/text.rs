//! The table of forwarders.

use super::json::Forwarder;
use crate::render::{Paint, Table};

/// A table after an empty line, or nothing.
pub(crate) fn table(forwarders: &[Forwarder], paint: Paint) -> String {
    let mut table =
        Table::new(["forwarder", "connected to", "open", "sent", "received", "failed", "limited"]);
    for one in forwarders {
        let [open, sent, received, failed, limited] =
            [one.open, one.sent, one.received, one.failed, one.limited].map(|count| count.to_string());
        table.row([one.node.clone(), one.connected.join(", "), open, sent, received, failed, limited]);
    }
    if forwarders.is_empty() { String::new() } else { format!("\n{}", table.render(paint)) }
}
