//! Finds data without a backup, and backups that were not restored lately.

use crate::commands::away::facts::{APPLY, Facts, Finding};
use crate::words::day;
use stead_proto::limits::DAY_MS;

/// The slowest schedule proves a backup once a week.
const PROOF_AGE_MS_MAX: u64 = 8 * DAY_MS;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let site = &facts.state.site;
    let data = site.databases.keys().chain(site.files.keys());
    let missing = data.filter(|name| site.backups.values().all(|spec| spec.of != **name)).map(|name| {
        let text = format!("{name} has no backup. Its copies do not help against a deletion or an intruder.");
        Finding::blocking("backup", text, format!("Add [backup.{name}] {APPLY}."))
    });
    let unproven = site.backups.keys().filter_map(|name| {
        let reports = facts.statuses().map(|(_, status)| status);
        let text = match reports.filter_map(|status| status.own.backups.get(name)?.proven_unix_ms).max() {
            None => format!("The backup {name} was never restored."),
            Some(at) if at.saturating_add(PROOF_AGE_MS_MAX) < facts.now_unix_ms => {
                format!("The backup {name} was last restored on {}.", day(at))
            }
            Some(_) => return None,
        };
        Some(Finding::blocking("restore", text, format!("Run `stead backup run {name} --prove`.")))
    });
    missing.chain(unproven).collect()
}
