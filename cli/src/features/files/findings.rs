//! Finds directories and databases that are not copied, or only in part.

use super::json::{Files, FilesKind};
use crate::findings::Facts;
use crate::json::Severity::{Fault, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};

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
    found
}
