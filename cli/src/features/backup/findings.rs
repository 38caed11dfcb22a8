//! Finds backups that fail or were not restored lately, and data without one.

use crate::findings::{APPLY, Facts, PlannedAbsence};
use crate::json::Severity::{Advice, Fault, Risk, Unchecked};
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
    if let Some(offsite) = &site.offsite {
        let by = facts.state.member_named(offsite.by.as_str()).filter(|member| member.role.serves());
        let text = format!(
            "An intruder on {}, which runs the site, could read and delete the offsite backup.",
            offsite.by
        );
        found.extend(
            by.map(|_| Advice.finding(Kind::Backup, text).remedy("Name a witness as `by` under [offsite].")),
        );
    } else if !inside_only.is_empty() {
        let text = format!(
            "The backup of {} is only on these servers, and would be lost with them.",
            list(&inside_only)
        );
        let remedy = if site.accounting.is_some() {
            "Run your `stead protect` command again with --offsite PLACE. See docs/restore.md.".into()
        } else {
            format!("Add a place outside the mesh as `to` under [backup.NAME] {APPLY}. See docs/backups.md.")
        };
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
    for name in &site.backup_names() {
        found.extend(unproven(facts, absence, name).or_else(|| unproven_places(facts, name)));
    }
    found
}

fn unproven_places(facts: &Facts<'_>, name: &Name) -> Option<Finding> {
    let places = facts.mesh.backups.iter().filter(|backup| backup.name == name.as_str());
    let servers = Vec::from_iter(
        places.filter(|backup| backup.proven_unix_ms.is_none()).map(|backup| backup.node.clone()),
    );
    let text = format!("The snapshots of the backup {name} on {} were never restored.", list(&servers));
    let finding =
        Unchecked.finding(Kind::Restore, text).remedy(format!("Run `stead backup run {name} --prove`."));
    (!servers.is_empty()).then(|| finding.about(name.as_str()).on_all(servers))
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
