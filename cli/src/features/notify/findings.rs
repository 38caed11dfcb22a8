//! Finds out whether anybody would hear of an incident.

use super::json::Recipient;
use crate::findings::{APPLY, Facts};
use crate::json::Severity::{Advice, Danger, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::span;
use std::collections::BTreeMap;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, mut found) = (facts.state, Vec::new());
    for Recipient { name, waiting, failing, failing_ms, .. } in &facts.mesh.recipients {
        let Some(why) = failing else { continue };
        let time = span(failing_ms.unwrap_or_default());
        let text = format!("{name} has not received notifications of {waiting} incidents for {time}: {why}.");
        found.push(
            Danger.finding(Kind::Notify, text).remedy("Try again with `stead notify --test`.").about(name),
        );
    }
    let has_arrived = state.told.values().flat_map(BTreeMap::values).any(|mark| mark.by.is_some());
    if !state.site.notify.is_empty() && !has_arrived && found.is_empty() {
        let text = "No notification has ever arrived.";
        found.push(Unchecked.finding(Kind::Notify, text).remedy("Run `stead notify --test`."));
    }
    found.extend(failing_pings(facts));
    if facts.absence.is_none() {
        return found;
    }
    if state.site.notify.is_empty() {
        let remedy = format!("Add a [notify.NAME] with `webhook_file` or `mail` {APPLY}.");
        found.push(Risk.finding(Kind::Notify, "Nobody is notified of incidents.").remedy(remedy));
    }
    if state.site.heartbeats.is_empty() {
        let remedy = format!(
            "Add a [notify.NAME] with `ping`, the URL of a monitor such as healthchecks.io, {APPLY}."
        );
        found.push(Advice.finding(Kind::Ping, "If all servers fail, nobody is told.").remedy(remedy));
    }
    found
}

fn failing_pings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, status) in facts.statuses() {
        let node = facts.state.name_of(node);
        for (name, failure) in status.own.upkeep.iter().flat_map(|seen| &seen.pings) {
            let Some(why) = failure else { continue };
            let text = format!("{node} cannot send the ping of [notify.{name}]: {why}.");
            found.push(
                Danger
                    .finding(Kind::Ping, text)
                    .remedy("Check its URL in site.toml.")
                    .about(name.as_str())
                    .on(&node),
            );
        }
    }
    found
}
