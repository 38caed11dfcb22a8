//! The parts of each agent whose method depends on the server, and those that do not use their best one.

use super::Facts;
use crate::json::Severity::Weakness;
use crate::json::{Finding, FindingKind as Kind};
use crate::words::{list, terminal_safe};
use serde::Serialize;
use std::collections::BTreeMap;
use stead_proto::admin::{FallbackSeen, Status};

/// The agents send these names.
const LEASE_GATE: &str = "lease gate";
const SYN_LIMIT: &str = "SYN limit";
/// The fallback level of a part that does not work at all.
const NONE: &str = "none";

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Part {
    /// The part's name: `lease gate`, `SYN limit`, …
    pub(crate) part: String,
    /// The fallback level in use; `none` if no method works.
    pub(crate) rung: String,
    /// Whether that is the best level.
    pub(crate) best: bool,
    /// The limitations of that level; `null` if there are none.
    pub(crate) cost: Option<String>,
    /// Why no better level works, and how to fix that; `null` if no fix is known.
    pub(crate) remedy: Option<String>,
}

/// What is at stake without a part, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stake {
    TwoHolders,
    UnlimitedFlood,
    Other,
}

/// One for each remedy, with all the parts and servers that it would help. Its subject names the parts.
pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut all = Vec::new();
    for (node, status) in facts.statuses() {
        let mut by_remedy: BTreeMap<String, (Stake, Vec<String>)> = BTreeMap::new();
        for part in
            parts(status).into_iter().filter(|part| !part.best && part.part != stead_node::MISSING_FILE_PART)
        {
            let (stake, names) = by_remedy.entry(part.help()).or_insert((Stake::Other, Vec::new()));
            *stake = part.stake().min(*stake);
            names.push(part.part);
        }
        for (remedy, (stake, names)) in by_remedy {
            all.push((node, (stake, names.join(", "), remedy)));
        }
    }
    let mut found = Vec::new();
    for ((_, parts, remedy), servers) in facts.group(all) {
        let text = format!("On {}, a part does not use its best method: {parts}.", list(&servers));
        found.push(Weakness.finding(Kind::Fallback, text).remedy(remedy).about(parts).on_all(servers));
    }
    found
}

/// If the status does not list the lease gate, it is taken from the node's report.
pub(crate) fn parts(status: &Status) -> Vec<Part> {
    let mut parts: Vec<Part> = status.rungs.iter().map(Part::of).collect();
    if !parts.iter().any(Part::is_lease_gate) {
        let gate = &status.own.gate;
        let gate = FallbackSeen {
            part: LEASE_GATE.into(),
            rung: gate.rung.clone(),
            best: gate.shortfalls.is_empty(),
            cost: String::new(),
            remedy: gate.shortfalls.join("; "),
        };
        parts.insert(0, Part::of(&gate));
    }
    parts
}

impl Part {
    pub(crate) fn is_lease_gate(&self) -> bool {
        self.part == LEASE_GATE
    }

    pub(crate) fn is_missing(&self) -> bool {
        self.rung == NONE
    }

    fn of(seen: &FallbackSeen) -> Self {
        let unless_empty = |text: &str| (!text.is_empty()).then(|| terminal_safe(text));
        Self {
            part: terminal_safe(&seen.part),
            rung: unless_empty(&seen.rung).unwrap_or_else(|| NONE.into()),
            best: seen.best,
            cost: unless_empty(&seen.cost),
            remedy: unless_empty(&seen.remedy),
        }
    }

    fn stake(&self) -> Stake {
        match self.part.as_str() {
            LEASE_GATE => Stake::TwoHolders,
            SYN_LIMIT => Stake::UnlimitedFlood,
            _ => Stake::Other,
        }
    }

    fn help(&self) -> String {
        let uses = if self.is_missing() { "missing".into() } else { format!("uses {}", self.rung) };
        match (&self.remedy, &self.cost) {
            (Some(remedy), _) => remedy.clone(),
            (None, Some(cost)) => format!("{uses} ({cost}); no known fix"),
            (None, None) => format!("{uses}; no known fix"),
        }
    }
}
