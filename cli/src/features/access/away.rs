//! Finds databases and admin pages that the internet can reach.

use crate::commands::away::facts::{Facts, Finding};
use crate::commands::shared::inspections::exposed;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, inspection) in &facts.inspections {
        let node = facts.state.name_of(*node);
        let finding = |what| {
            Finding::blocking("open-port", format!("{node} {what}."), format!("See `stead inspect {node}`."))
        };
        found.extend(exposed(facts.state, inspection).into_iter().map(finding));
    }
    found
}
