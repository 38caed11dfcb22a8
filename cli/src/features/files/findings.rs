//! Finds directories and databases that are not copied, or only in part.

use super::json::Files;
use crate::findings::Facts;
use crate::json::Severity::{Fault, Unchecked};
use crate::json::{Finding, FindingKind as Kind};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for Files { name, node, problem, skipped, .. } in &facts.mesh.files {
        if let Some(problem) = problem {
            found.push(Fault.finding(Kind::Files, problem).about(name).on(node));
        }
        if *skipped > 0 {
            let entries = if *skipped == 1 { "1 entry".into() } else { format!("{skipped} entries") };
            let text = format!(
                "On {node}, stead does not copy {entries} of {name}: links, devices or SQLite databases."
            );
            let remedy =
                "Give each SQLite database a [files.NAME] of its own, and make the links on each server.";
            found.push(Unchecked.finding(Kind::Files, text).remedy(remedy).about(name).on(node));
        }
    }
    found
}
