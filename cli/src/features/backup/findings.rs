//! Finds backups that fail or were not restored lately, and data without one.

use crate::findings::{APPLY, Facts, PlannedAbsence};
use crate::json::Severity::{Advice, Fault, Risk};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::{day, list};
use stead_proto::id::Name;
use stead_proto::limits::DAY_MS;

/// The slowest schedule proves a backup once a week.
const PROOF_AGE_MS_MAX: u64 = 8 * DAY_MS;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (site, mut found) = (&facts.state.site, Vec::new());
    for backup in &facts.mesh.backups {
        if let Some(problem) = &backup.problem {
            found.push(Fault.finding(Kind::Backup, problem).about(&backup.name).on(&backup.node));
        }
    }
    let inside_only = site.backups.iter().filter(|(_, spec)| spec.locations.is_empty());
    let inside_only: Vec<&str> = inside_only.map(|(name, _)| name.as_str()).collect();
    if !inside_only.is_empty() {
        let text = format!(
            "The backup of {} is only on these servers, and would be lost with them.",
            list(&inside_only)
        );
        let remedy =
            format!("Add a place outside the mesh as `to` under [backup.NAME] {APPLY}. See docs/backups.md.");
        found.push(Advice.finding(Kind::Backup, text).remedy(remedy));
    }
    let Some(absence) = facts.absence else { return found };
    for name in site.databases.keys().chain(site.files.keys()) {
        if site.backups.values().all(|spec| spec.of != *name) {
            let text =
                format!("{name} has no backup. Its copies do not help against a deletion or an intruder.");
            let remedy = format!("Add [backup.{name}] {APPLY}.");
            found.push(Risk.finding(Kind::Backup, text).remedy(remedy).about(name.as_str()));
        }
    }
    found.extend(site.backups.keys().filter_map(|name| unproven(facts, absence, name)));
    found
}

fn unproven(facts: &Facts<'_>, absence: &PlannedAbsence, name: &Name) -> Option<Finding> {
    let proofs = facts.statuses().filter_map(|(_, status)| status.own.backups.get(name)?.proven_unix_ms);
    let text = match proofs.max() {
        None => format!("The backup {name} was never restored."),
        Some(at) if at.saturating_add(PROOF_AGE_MS_MAX) < absence.now_unix_ms => {
            format!("The backup {name} was last restored on {}.", day(at))
        }
        Some(_) => return None,
    };
    let remedy = format!("Run `stead backup run {name} --prove`.");
    Some(Risk.finding(Kind::Restore, text).remedy(remedy).about(name.as_str()))
}
