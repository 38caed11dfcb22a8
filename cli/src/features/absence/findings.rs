//! Names the data that no other server would have after a takeover.

use crate::findings::{APPLY, Facts, PlannedAbsence};
use crate::json::Severity::{Advice, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use std::collections::BTreeSet;
use stead_proto::features::absence::accounting::{PARTS_MAX, Part};
use stead_proto::features::absence::stores::{Store, uncovered};
use stead_proto::id::NodeId;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let has_accounting = facts.state.site.accounting.is_some();
    let mut found = if has_accounting { of_accounting(facts) } else { Vec::new() };
    let Some(absence) = facts.absence else { return found };
    // The accounting takes a container that is a job for covered, even if it is a database whose data nothing copies.
    let counts = |store: &&Store| !has_accounting || matches!(store, Store::Database { unit: None, .. });
    let mut all = Vec::new();
    for (node, forecast) in &absence.forecasts {
        let Some(member) = facts.state.members.get(node) else { continue };
        let stores = BTreeSet::from_iter(uncovered(&forecast.stores, &facts.state.site, &member.name));
        all.extend(stores.into_iter().filter(counts).map(|store| (*node, store)));
    }
    found.extend(facts.group(all).into_iter().map(|(store, servers)| finding(absence, store, servers)));
    found
}

/// Only the servers on which the operator works count. What else a standby has is its provider's.
fn of_accounting(facts: &Facts<'_>) -> Vec<Finding> {
    let Facts { state, agreement, absence, .. } = facts;
    let is_worked_on = |node: &NodeId| {
        let mut endpoints = state.site.endpoints.keys();
        endpoints.any(|name| [agreement.holding(name).holder, state.home_of(name)].contains(&Some(*node)))
    };
    let severity = if absence.is_some_and(|absence| absence.allows_uncovered_data) { Advice } else { Risk };
    let mut found = Vec::new();
    for (node, status) in facts.statuses().filter(|(node, _)| is_worked_on(node)) {
        let (server, forecast) =
            (state.name_of(node), absence.and_then(|absence| absence.forecasts.get(&node)));
        let finding = match forecast.map_or(&status.unaccounted, |forecast| &forecast.unaccounted) {
            Some(parts) if parts.is_empty() => continue,
            Some(parts) => {
                let labels = Vec::from_iter(parts.iter().take(PARTS_MAX).map(Part::label));
                let text = format!(
                    "The site does not cover this on {server}, so a move would lose it: {}.",
                    labels.join(", ")
                );
                severity.finding(Kind::UncoveredData, text).remedy(
                    "Run your `stead protect` command again. Add --leave-out for each that the site does not need.",
                )
            }
            None => {
                let severity = if forecast.is_some() { severity } else { Unchecked };
                let text = format!("Whether {server} has anything that the site does not cover is unknown.");
                severity
                    .finding(Kind::UncoveredData, text)
                    .remedy("Check that Docker and systemd answer there.")
            }
        };
        found.push(finding.on(&server));
    }
    let left_out =
        Vec::from_iter(state.site.accounting.iter().flat_map(|it| &it.leave_out).map(String::as_str));
    if !left_out.is_empty() {
        let text = format!("This is left out, so the standby lacks it: {}.", left_out.join(", "));
        let remedy =
            "If the site needs one, take it out of `leave_out`, and run your `stead protect` command again.";
        found.push(Unchecked.finding(Kind::UncoveredData, text).remedy(remedy));
    }
    found
}

/// Only a database server makes the answer no, because the others are often caches.
fn finding(absence: &PlannedAbsence, store: &Store, servers: Vec<String>) -> Finding {
    let running = |product: &str, unit: &Option<String>| {
        format!("{product} ({})", unit.as_deref().unwrap_or("in a container"))
    };
    let if_needed = |key: &str| format!("If the site needs it, add a [files.NAME] with `{key}` {APPLY}.");
    let (what, remedy) = match store {
        Store::Database { product, unit } => (
            running(product, unit),
            format!(
                "Add a [database.NAME] or a mirror {APPLY}. If the site does not need its data, add --allow-uncovered-data."
            ),
        ),
        Store::Cache { product, unit } => (running(product, unit), if_needed("redis")),
        Store::Sqlite(path) => (format!("the SQLite database {path}"), if_needed("sqlite")),
        Store::Volume(path) => (format!("the whole Docker volume {path}"), if_needed("path")),
    };
    let is_risk = matches!(store, Store::Database { .. }) && !absence.allows_uncovered_data;
    let severity = if is_risk { Risk } else { Advice };
    let text = format!("Nothing copies or backs up {what} on {}.", list(&servers));
    severity.finding(Kind::UncoveredData, text).remedy(remedy).on_all(servers)
}
