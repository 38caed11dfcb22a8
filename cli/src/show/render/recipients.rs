//! `stead notify`.

use super::paint::Paint;
use super::table::Table;
use crate::json::Recipient;
use crate::words::span;

/// All recipients, and whether notifications arrive.
pub(crate) fn recipients(recipients: &[Recipient], paint: Paint) -> String {
    if recipients.is_empty() {
        return "No one is notified of incidents. Add [notify.NAME] to site.toml, then run `stead apply site.toml`.\n".into();
    }
    let mut table = Table::new(["recipient", "by", "to", "state", "why"]);
    for one in recipients {
        let why = match (&one.failing, one.failing_ms) {
            (Some(why), Some(ms)) => format!("for {}: {why}", span(ms)),
            _ => String::new(),
        };
        table.row([one.name.clone(), one.by.into(), one.to.clone(), one.state.into(), why]);
    }
    table.render(paint)
}
