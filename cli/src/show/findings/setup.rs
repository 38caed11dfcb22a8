//! What `stead deploy` or `stead protect` has left for the operator to do.

use super::Facts;
use crate::json::Severity::{Danger, Fault};
use crate::json::{Finding, FindingKind as Kind};
use crate::stored_text::setup::{is_being_protected, is_interim};
use crate::words::list;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for (node, status) in facts.statuses() {
        let parts = status.rungs.iter().filter(|part| part.part == stead_node::MISSING_FILE_PART);
        missing.extend(parts.map(|part| (node, &part.remedy)));
    }
    for (what, servers) in facts.group(missing) {
        found.push(
            Fault.finding(Kind::MissingFile, format!("On {}, {what}.", list(&servers))).on_all(servers),
        );
    }
    if is_interim(facts.state) {
        let text = "The first deployment has not applied all of your site file, and the firewall is off.";
        let remedy = "Run `stead deploy` again, or `stead apply` with that file.";
        found.push(Fault.finding(Kind::Setup, text).remedy(remedy));
    }
    // It is no fault, because `stead protect` waits for a healthy mesh on its way.
    if is_being_protected(facts.state) {
        let remedy = "If it still runs, wait for it. Otherwise run it again.";
        found.push(Danger.finding(Kind::Setup, "`stead protect` has not finished.").remedy(remedy));
    }
    found
}

/// For a `stead protect` that runs on this machine.
pub(crate) fn protect_is_running(step: &str) -> Finding {
    Danger
        .finding(Kind::Setup, format!("`stead protect` is running. {step}."))
        .remedy("Wait until it has ended.")
}
