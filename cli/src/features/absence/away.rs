//! Names the data that no other server would have after a takeover.

use crate::commands::away::facts::{APPLY, Facts, Finding, group};
use std::collections::BTreeSet;
use stead_proto::features::absence::stores::{Store, uncovered};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let state = facts.state;
    let uncovered = facts.forecasts.iter().flat_map(|(node, forecast)| {
        let member = state.members.get(node);
        let stores = member.map(|member| uncovered(&forecast.stores, &state.site, &member.name));
        BTreeSet::from_iter(stores.into_iter().flatten()).into_iter().map(|store| (*node, store))
    });
    group(facts, uncovered).into_iter().map(|(store, servers)| finding(facts, store, &servers)).collect()
}

/// Only a database server makes the answer no, because the others are often caches.
fn finding(facts: &Facts<'_>, store: &Store, servers: &str) -> Finding {
    let text = |what: String| format!("Nothing copies or backs up {what} on {servers}.");
    let running = |product: &str, unit: &Option<String>| {
        text(format!("{product} ({})", unit.as_deref().unwrap_or("in a container")))
    };
    let if_needed = |key: &str| format!("If the site needs it, add a [files.NAME] with `{key}` {APPLY}.");
    match store {
        Store::Database { product, unit } => {
            let fix = format!(
                "Add a [database.NAME] {APPLY}. If the site does not need its data, add --allow-uncovered-data."
            );
            Finding {
                blocks: !facts.allows_uncovered_data,
                ..Finding::advice("uncovered-data", running(product, unit), fix)
            }
        }
        Store::Cache { product, unit } => {
            Finding::advice("uncovered-data", running(product, unit), if_needed("redis"))
        }
        Store::Sqlite(path) => Finding::advice(
            "uncovered-data",
            text(format!("the SQLite database {path}")),
            if_needed("sqlite"),
        ),
        Store::Volume(path) => Finding::advice(
            "uncovered-data",
            text(format!("the whole Docker volume {path}")),
            if_needed("path"),
        ),
    }
}
