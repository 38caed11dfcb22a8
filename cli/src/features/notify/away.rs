//! Finds out whether anybody would hear of an incident.

use crate::commands::away::facts::{APPLY, Facts, Finding};
use std::collections::BTreeMap;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, mut found) = (facts.state, Vec::new());
    let is_reached = state.told.values().flat_map(BTreeMap::values).any(|mark| mark.by.is_some());
    let is_failing =
        super::view::recipients(facts.agreement, state).iter().any(|recipient| recipient.failing.is_some());
    if state.site.notify.is_empty() {
        found.push(Finding::blocking(
            "notify",
            "Nobody is notified of incidents.",
            format!("Add a [notify.NAME] with `webhook_file` or `mail` {APPLY}."),
        ));
    } else if is_failing || !is_reached {
        let text = if is_failing { "Notifications fail." } else { "No notification has ever arrived." };
        found.push(Finding {
            blocks: is_failing,
            ..Finding::advice("notify", text, "Run `stead notify --test`.")
        });
    }
    if state.site.heartbeats.is_empty() {
        let fix = format!(
            "Add a [notify.NAME] with `ping`, the URL of a monitor such as healthchecks.io, {APPLY}."
        );
        found.push(Finding::advice("ping", "If all servers fail, nobody is told.", fix));
    }
    let failures = super::view::failing_pings(facts.agreement);
    found.extend(failures.iter().map(|text| Finding::blocking("ping", text, "Check its URL in site.toml.")));
    found
}
