//! Names the data that no other server would have after a takeover.
//!
//! An agent finds it in two ways: *stores* are what running programs have open, and *parts* are what lies in the usual places. A site with
//! `[accounting]` reports its parts all the time. Any other site is searched only for `stead away`.
//!
//! **Invariant.** Such data makes `stead away` say no on every site, until the operator has waived it.

use crate::findings::{APPLY, Facts, PlannedAbsence};
use crate::json::Severity::{Advice, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind, Severity};
use crate::words::list;
use std::collections::BTreeMap;
use stead_proto::features::absence::accounting::{PARTS_MAX, Part};
use stead_proto::features::absence::stores::{Store, uncovered};
use stead_proto::id::NodeId;
use stead_proto::site::Site;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let site = &facts.state.site;
    let mut found = Vec::new();
    if site.accounting.is_some() {
        found.extend(of_accounting(facts));
        found.extend(left_out(site));
    }
    let Some(absence) = facts.absence else { return found };
    found.extend(of_stores(facts, absence));
    if site.accounting.is_none() {
        let mut directories = of_directories(facts, absence);
        // A volume is found in both ways.
        directories.retain(|directory| found.iter().all(|store| store.waiver != directory.waiver));
        found.extend(directories);
    }
    found
}

fn severity(facts: &Facts<'_>) -> Severity {
    if facts.absence.is_some_and(|absence| absence.allows_uncovered_data) { Advice } else { Risk }
}

/// Only the servers on which the operator works count. What else a standby has is its provider's.
fn is_worked_on(facts: &Facts<'_>, node: NodeId) -> bool {
    let is_holder = |name| facts.agreement.holding(name).holder == Some(node);
    let is_home = |name| facts.state.home_of(name) == Some(node);
    facts.state.site.endpoints.keys().any(|name| is_holder(name) || is_home(name))
}

fn of_accounting(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, status) in facts.statuses().filter(|(node, _)| is_worked_on(facts, *node)) {
        let server = facts.state.name_of(node);
        let forecast = facts.absence.and_then(|absence| absence.forecasts.get(&node));
        let Some(parts) = forecast.map_or(&status.unaccounted, |forecast| &forecast.unaccounted) else {
            // An agent that has just started has not searched yet, but a forecast is a new search.
            let severity = if forecast.is_some() { severity(facts) } else { Unchecked };
            found.push(not_searched(severity, &server));
            continue;
        };
        if parts.is_empty() {
            continue;
        }
        let labels = Vec::from_iter(parts.iter().take(PARTS_MAX).map(Part::label));
        let text = format!(
            "The site does not cover this on {server}, so a move would lose it: {}.",
            labels.join(", ")
        );
        let remedy =
            "Run your `stead protect` command again. Add --leave-out for each that the site does not need.";
        found.push(severity(facts).finding(Kind::UncoveredData, text).remedy(remedy).on(&server));
    }
    found
}

fn not_searched(severity: Severity, server: &str) -> Finding {
    let text = format!("Whether {server} has anything that the site does not cover is unknown.");
    let remedy = "Check that Docker and systemd answer there, and that its stead is up to date.";
    severity.finding(Kind::UncoveredData, text).remedy(remedy).on(server)
}

/// The agents do not report these, so this is where they stay in sight.
fn left_out(site: &Site) -> Option<Finding> {
    let labels = Vec::from_iter(site.accounting.iter().flat_map(|it| &it.leave_out).map(String::as_str));
    if labels.is_empty() {
        return None;
    }
    let text = format!("This is left out, so the standby lacks it: {}.", labels.join(", "));
    let remedy =
        "If the site needs one, take it out of `leave_out`, and run your `stead protect` command again.";
    Some(Unchecked.finding(Kind::UncoveredData, text).remedy(remedy))
}

fn of_directories(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut directories = Vec::new();
    for (node, forecast) in absence.forecasts.iter().filter(|(node, _)| is_worked_on(facts, **node)) {
        match &forecast.unaccounted {
            Some(parts) => directories.extend(parts.iter().take(PARTS_MAX).map(|part| (*node, part.label()))),
            None => found.push(not_searched(severity(facts), &facts.state.name_of(*node))),
        }
    }
    for (path, servers) in facts.group(directories) {
        let text = format!("Nothing copies or backs up {path} on {}.", list(&servers));
        let remedy = format!("Add a [files.NAME] for data, or a path under [release] for code, {APPLY}.");
        let finding = severity(facts).finding(Kind::UncoveredData, text).remedy(remedy);
        found.push(finding.on_all(servers).waivable_as(path));
    }
    found
}

fn of_stores(facts: &Facts<'_>, absence: &PlannedAbsence) -> Vec<Finding> {
    let site = &facts.state.site;
    let mut all = Vec::new();
    for (node, forecast) in &absence.forecasts {
        let Some(member) = facts.state.members.get(node) else { continue };
        let mut counts: BTreeMap<&Store, usize> = BTreeMap::new();
        for store in uncovered(&forecast.stores, site, &member.name) {
            // The accounting names the others. It takes a container that is a job for covered, even a database whose data nothing copies.
            if site.accounting.is_none() || matches!(store, Store::Database { unit: None, .. }) {
                *counts.entry(store).or_default() += 1;
            }
        }
        all.extend(counts.into_iter().map(|counted| (*node, counted)));
    }
    let mut found = Vec::new();
    for ((store, count), servers) in facts.group(all) {
        let text = format!("Nothing copies or backs up {} on {}.", describe(store, count), list(&servers));
        let finding = severity(facts).finding(Kind::UncoveredData, text).remedy(remedy(store));
        found.push(finding.on_all(servers).waivable_as(label(store, count)));
    }
    found
}

fn describe(store: &Store, count: usize) -> String {
    match store {
        Store::Database { product, unit } | Store::Cache { product, unit } => match unit {
            Some(unit) => format!("{product} ({unit})"),
            None => format!("{product} ({})", in_containers(count)),
        },
        Store::Sqlite(path) => format!("the SQLite database {path}"),
        Store::Volume(path) => format!("the whole Docker volume {path}"),
    }
}

/// Containers are counted, not named. The count is part of the label, so that a waiver does not cover a further one.
fn label(store: &Store, count: usize) -> String {
    match store {
        Store::Database { product, unit } | Store::Cache { product, unit } => match unit {
            Some(unit) => unit.clone(),
            None => format!("{product} {}", in_containers(count)),
        },
        Store::Sqlite(path) | Store::Volume(path) => path.clone(),
    }
}

fn in_containers(count: usize) -> String {
    if count == 1 { "in a container".into() } else { format!("in {count} containers") }
}

fn remedy(store: &Store) -> String {
    let key = match store {
        Store::Database { .. } => return format!("Add a [database.NAME] or a mirror {APPLY}."),
        Store::Cache { .. } => "redis",
        Store::Sqlite(_) => "sqlite",
        Store::Volume(_) => "path",
    };
    format!("Add a [files.NAME] with `{key}` {APPLY}.")
}
