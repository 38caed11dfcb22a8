//! Names the data that no other server would have after a takeover.

use crate::findings::{APPLY, Facts, PlannedAbsence};
use crate::json::Severity::{Advice, Risk};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use std::collections::BTreeSet;
use stead_proto::features::absence::stores::{Store, uncovered};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let Some(absence) = facts.absence else { return Vec::new() };
    let mut all = Vec::new();
    for (node, forecast) in &absence.forecasts {
        let Some(member) = facts.state.members.get(node) else { continue };
        let stores = BTreeSet::from_iter(uncovered(&forecast.stores, &facts.state.site, &member.name));
        all.extend(stores.into_iter().map(|store| (*node, store)));
    }
    facts.group(all).into_iter().map(|(store, servers)| finding(absence, store, servers)).collect()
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
