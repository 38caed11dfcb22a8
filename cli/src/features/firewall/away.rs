//! Finds servers without any firewall.

use crate::commands::away::facts::{Facts, Finding};
use crate::words::list;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    let bare = facts.inspections.iter().filter(|(_, inspection)| {
        facts.state.site.firewall.is_none() && inspection.other_firewalls.is_empty()
    });
    let bare = Vec::from_iter(bare.map(|(node, _)| facts.state.name_of(*node)));
    if !bare.is_empty() {
        found.push(Finding::advice(
            "firewall",
            format!("No firewall was found on {}.", list(&bare)),
            "Run `stead firewall suggest`.",
        ));
    }
    found
}
