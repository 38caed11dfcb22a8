//! Finds out whether a hostile server could be fenced until the operator is back.

use crate::commands::away::facts::{APPLY, Facts, Finding, expiry};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    if facts.state.site.fence.is_some() {
        return Vec::new();
    }
    vec![Finding::advice(
        "fence",
        "A hostile server would stay switched on.",
        format!("Add [fence] {APPLY}."),
    )]
}

pub(crate) fn expiries(facts: &Facts<'_>) -> Vec<Finding> {
    let expired = facts
        .state
        .site
        .fence
        .iter()
        .filter(|policy| policy.until_unix_ms < facts.until.unix_ms && !facts.is_started);
    let finding = |at: u64| {
        let text = format!("The permission to fence {}.", expiry(facts, at));
        Finding::blocking(
            "fence",
            text,
            format!("Prolong it with `stead away {} --start`.", facts.until.typed),
        )
        .due(at)
    };
    expired.map(|policy| finding(policy.until_unix_ms)).collect()
}
