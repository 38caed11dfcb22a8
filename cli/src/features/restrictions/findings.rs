//! Finds the servers that admit others than the first one does.

use crate::findings::Facts;
use crate::json::Severity::{Advice, Danger, Risk};
use crate::json::{Finding, FindingKind as Kind};
use stead_proto::report::inspection::Gap;

/// A hostile server may send any number.
const GAPS_MAX: usize = 32;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, inspection) in facts.inspections {
        for gap in inspection.gaps.iter().take(GAPS_MAX) {
            let (severity, text) = match gap {
                Gap::MoreOpen(text) => (Danger, text),
                Gap::Unchecked(text) | Gap::RefusesVisitors(text) => (Risk, text),
                Gap::MoreClosed(text) => (Advice, text),
            };
            found.push(severity.finding(Kind::Host, text).on(&facts.state.name_of(*node)));
        }
    }
    found
}
