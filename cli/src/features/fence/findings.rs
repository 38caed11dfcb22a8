//! Finds out whether a hostile server could be fenced until the operator is back.

use crate::findings::{APPLY, Facts};
use crate::json::Severity::{Advice, Risk};
use crate::json::{Finding, FindingKind as Kind};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let Some(absence) = facts.absence else { return Vec::new() };
    let Some(policy) = &facts.state.site.fence else {
        let remedy = format!("Add [fence] {APPLY}.");
        return vec![Advice.finding(Kind::Fence, "A hostile server would stay switched on.").remedy(remedy)];
    };
    if absence.is_started || policy.until_unix_ms >= absence.until.unix_ms {
        return Vec::new();
    }
    let text = format!("The permission to fence {}.", absence.expiry(policy.until_unix_ms));
    let remedy = format!("Prolong it with `stead away {} --start`.", absence.until.typed);
    vec![Risk.finding(Kind::Fence, text).remedy(remedy).due(policy.until_unix_ms)]
}
