//! Finds servers without any firewall.

use crate::findings::Facts;
use crate::json::Severity::Advice;
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let bare = facts.inspections.iter().filter(|(_, inspection)| inspection.other_firewalls.is_empty());
    let bare: Vec<String> = bare.map(|(node, _)| facts.state.name_of(*node)).collect();
    if facts.state.site.firewall.is_some() || bare.is_empty() {
        return Vec::new();
    }
    let text = format!("No firewall was found on {}.", list(&bare));
    vec![Advice.finding(Kind::Firewall, text).remedy("Run `stead firewall suggest`.").on_all(bare)]
}
