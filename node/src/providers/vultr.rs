//! The parts of Vultr's API shared by DNS and reserved IPs.

use serde_json::Value;

pub(crate) const URL: &str = "https://api.vultr.com/v2";

/// The query for the page after this one.
pub(crate) fn next_page(page: &Value) -> Option<String> {
    let cursor = page.pointer("/meta/links/next")?.as_str().filter(|cursor| !cursor.is_empty())?;
    Some(format!("per_page=200&cursor={cursor}"))
}
