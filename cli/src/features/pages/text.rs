//! The table of pages.

use super::json::{Page, PageState};
use crate::render::{Paint, Table};

/// A table with one row for each page, after an empty line; or nothing.
pub(crate) fn table(pages: &[Page], paint: Paint) -> String {
    let mut table = Table::new(["page", "on each server", "status", "title"]);
    let mut shown = Vec::new();
    for page in pages {
        let key = (&page.endpoint, &page.url);
        if shown.contains(&key) {
            continue;
        }
        shown.push(key);
        let on_servers = || pages.iter().filter(|other| (&other.endpoint, &other.url) == key);
        let states: Vec<String> =
            on_servers().map(|other| format!("{} {}", other.node, other.state)).collect();
        let best = on_servers().find(|other| other.state == PageState::Ok);
        let status = best.and_then(|best| best.status).map(|status| status.to_string());
        let title = best.and_then(|best| best.title.clone());
        table.row([
            page.url.clone(),
            states.join(", "),
            status.unwrap_or_default(),
            title.unwrap_or_default(),
        ]);
    }
    if pages.is_empty() { String::new() } else { format!("\n{}", table.render(paint)) }
}
