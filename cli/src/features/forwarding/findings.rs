//! Finds forwarders that do not work, or cannot reach another.

use super::json::Forwarder;
use crate::findings::Facts;
use crate::json::Severity::Weakness;
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;

const COST: &str = "After a move, some visitors wait for DNS.";

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for Forwarder { node, port, problem, unreachable, .. } in &facts.mesh.forwarders {
        if let Some(why) = problem {
            let text =
                format!("The forwarder on {node} does not work: {why}. {COST} The agent keeps trying.");
            found.push(Weakness.finding(Kind::Forwarder, text).on(node));
        } else if !unreachable.is_empty() {
            let text = format!("{node} cannot forward visitors to {}. {COST}", list(unreachable));
            let remedy = format!("Open UDP port {port} between the servers.");
            found.push(Weakness.finding(Kind::Forwarder, text).remedy(remedy).on(node));
        }
    }
    found
}
