//! Finds directories and databases that are not copied, or only in part.

use super::json::{Files, FilesKind};
use crate::findings::Facts;
use crate::json::Severity::{Advice, Fault, Notice, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::terminal_safe;
use std::collections::BTreeSet;
use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::spec::FilesSpec;
use stead_proto::id::Name;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::FILES_MAX;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for Files { name, node, problem, skipped, omitted, kind, .. } in &facts.mesh.files {
        if let Some(problem) = problem {
            found.push(Fault.finding(Kind::Files, problem).about(name).on(node));
        }
        let entries = if *skipped == 1 { "1 entry".into() } else { format!("{skipped} entries") };
        let text = format!("On {node}, stead does not fully copy {entries} of {name}");
        if let Some(first) = omitted.first() {
            let listed: Vec<String> =
                omitted.iter().map(|one| format!("{:?} ({})", one.path, one.what)).collect();
            let cure = if *kind == FilesKind::Mirror {
                "Provide that on each server"
            } else {
                "Use `mirror` instead of `path`, or give each SQLite database a section of its own"
            };
            let remedy = format!(
                "{cure}. If the site can do without, add `acknowledged = [{:?}]` to [files.{name}].",
                first.path
            );
            let text = format!("{text}: {}.", listed.join(", "));
            found.push(Risk.finding(Kind::Files, text).remedy(remedy).about(name).on(node));
        } else if *skipped > 0 {
            found.push(Unchecked.finding(Kind::Files, format!("{text}.")).about(name).on(node));
        }
    }
    found.extend(set_aside(facts));
    found.extend(near_limits(facts));
    found.extend(facts.of_incidents(Fault, Kind::Files, |kind| {
        matches!(kind, IncidentKind::Standstill(_) | IncidentKind::FilesLost(_))
    }));
    found
}

fn set_aside(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (_, status) in facts.statuses() {
        let server = facts.state.name_of(status.own.from);
        for (name, seen) in &status.own.files {
            if let Some(notice) = seen.set_aside.as_deref().map(terminal_safe) {
                found.push(
                    Notice
                        .finding(Kind::Files, format!("{server} {notice}"))
                        .about(name.as_str())
                        .on(&server),
                );
            }
        }
    }
    found
}

/// The directories that stead would stop copying, in whole or in part, if they grew a little more.
fn near_limits(facts: &Facts<'_>) -> Vec<Finding> {
    let away_ms =
        facts.absence.map_or(0, |absence| absence.until.unix_ms.saturating_sub(absence.now_unix_ms));
    // Until then all is copied, so only an absence makes it a risk.
    let severity = if facts.absence.is_some() { Risk } else { Advice };
    let mut found = Vec::new();
    for (name, spec) in &facts.state.site.files {
        let on_servers = facts.statuses().filter_map(|(_, status)| status.own.files.get(name));
        let mut limits = BTreeSet::new();
        for seen in on_servers {
            limits.extend(limits_ahead(name, spec, seen, away_ms));
        }
        for (text, remedy) in limits {
            found.push(severity.finding(Kind::Files, text).remedy(remedy).about(name.as_str()));
        }
    }
    found
}

/// Each with its remedy.
fn limits_ahead(name: &Name, spec: &FilesSpec, seen: &FilesSeen, away_ms: u64) -> Vec<(String, String)> {
    let mut limits = Vec::new();
    let divide = "Delete what you do not need, or move a part into a directory with a section of its own.";
    if seen.outgrows_entries_within(away_ms) {
        let text = format!(
            "{name} is about to reach the limit of {FILES_MAX} entries. Beyond that, its files are no longer copied."
        );
        limits.push((text, divide.into()));
    }
    if spec.mirror().is_some() && seen.is_near_mirror_bytes_max() {
        let text = format!(
            "{name} is about to reach the limit of 500 GB. Beyond that, its files are no longer copied."
        );
        limits.push((text, divide.into()));
    }
    if let Some(database) = seen.growth.large_database.as_deref().map(terminal_safe) {
        let text = format!(
            "The SQLite database {database:?} is too large for the mirror {name}, which cannot copy it while it is busy."
        );
        let remedy = format!(
            "Add it and its -wal, -shm and -journal files to `exclude` of [files.{name}], and give it a `sqlite` section. See docs/files.md."
        );
        limits.push((text, remedy));
    }
    limits
}
