//! Planted bugs, and the search that must find each. [`stead_sim::planted`] explains the kept seeds.

use std::path::Path;
use std::process::{Command, Stdio};

use stead_proto::rules::Rule;
use stead_sim::mesh::outcome::Printed;
use stead_sim::planted;

/// Runs after which a search gives up.
const RUNS: u64 = 24;
const CORE_RUNS: u64 = 300;
/// How long the faults of one run go on, in virtual minutes.
const RUN_MINUTES: &str = "10";

/// The bugs that need a whole mesh.
const IN_MESHES: [(Bug, u64); 17] = [
    (Bug::Mesh("ack-before-sync"), 2),
    (Bug::Mesh("vote-not-kept"), 2),
    (Bug::Mesh("wall-clock-lease"), 1),
    (Bug::Mesh("gate-too-late"), 9),
    (Bug::Mesh("gate-not-shut"), 1),
    (Bug::Mesh("snapshot-not-kept"), 2_294),
    (Bug::OldImage("no-recall"), 1),
    (Bug::Mesh("no-contradiction"), 1_385),
    (Bug::Mesh("no-leap-limit"), 94),
    (Bug::Mesh("no-certificate"), 94),
    (Bug::Core("no-charter"), 7),
    (Bug::Core("no-neglect"), 4),
    (Bug::Core("no-copy"), 182),
    (Bug::Core("no-own-word"), 4),
    (Bug::Liar("no-proven-answer"), 1),
    (Bug::Liar("no-insisting"), 1),
    (Bug::Liar("no-proven-holder"), 12),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A rule of the lease is off; `lease_search` has to find two holders.
    Lease(Rule),
    /// A rule of the isolation quorum is off; a trial must fail.
    Isolation(Rule),
    /// A [`crate::agents::flaw::Flaw`] in the agent or its environment, by name; `vopr` must find it.
    Mesh(&'static str),
    /// The same, with the fixed schedule of `vopr --old-image`.
    OldImage(&'static str),
    /// A rule of the core is off, and `vopr` is too slow for the runs needed; `cores` must find it.
    Core(&'static str),
    /// The same for `cores --liar`.
    Liar(&'static str),
}

/// Every bug, with its kept seed.
pub fn all() -> impl Iterator<Item = (Bug, u64)> {
    let lease = planted::LEASE.map(|(rule, seed)| (Bug::Lease(rule), seed));
    let isolation = planted::ISOLATION.map(|(rule, seed)| (Bug::Isolation(rule), seed));
    lease.into_iter().chain(isolation).chain(IN_MESHES)
}

impl Bug {
    /// The bug's label, and the name of its search.
    #[must_use]
    pub fn what(self) -> (String, &'static str) {
        match self {
            Self::Lease(rule) => (format!("lease without {rule:?}"), "lease_search"),
            Self::Isolation(rule) => (format!("isolation without {rule:?}"), "trials"),
            Self::Mesh(name) => (name.replace('-', " "), "vopr"),
            Self::OldImage(name) => (name.replace('-', " "), "vopr --old-image"),
            Self::Core(name) => (name.replace('-', " "), "cores"),
            Self::Liar(name) => (name.replace('-', " "), "cores --liar"),
        }
    }

    /// The seed that finds the bug, which is `kept` if that still does. `program` is that of this package.
    #[must_use]
    pub fn hunt(self, kept: u64, program: &Path) -> Option<u64> {
        let search = |simulation: &[&str], flaw, runs| {
            planted::find(kept, 1..=runs, |seed| fails(program, simulation, flaw, seed))
        };
        match self {
            Self::Lease(rule) => planted::find_two_holders(rule),
            Self::Isolation(rule) => planted::find_failed_trial(rule),
            Self::Mesh(flaw) => search(&["vopr", "--minutes", RUN_MINUTES], flaw, RUNS),
            Self::OldImage(flaw) => search(&["vopr", "--old-image"], flaw, 0),
            Self::Core(flaw) => search(&["cores", "--minutes", RUN_MINUTES], flaw, CORE_RUNS),
            Self::Liar(flaw) => search(&["cores", "--liar", "--minutes", "2"], flaw, CORE_RUNS),
        }
    }
}

/// Whether a run with this bug breaks an invariant, or an assertion of the product.
fn fails(program: &Path, simulation: &[&str], flaw: &str, seed: u64) -> bool {
    let mut command = Command::new(program);
    command.args(simulation).args(["--flaw", flaw, "--seed", &seed.to_string()]).stdin(Stdio::null());
    let output = command.output().expect("the program of this package starts");
    match serde_json::from_slice::<Printed>(&output.stdout) {
        Ok(printed) => printed.outcome.violation.is_some(),
        Err(_) => String::from_utf8_lossy(&output.stderr).contains("panicked"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agents::flaw::Flaw;

    #[test]
    fn every_flaw_that_can_be_planted_is_searched_for() {
        let flaws =
            Flaw::ALL.map(|(_, name)| name).into_iter().chain(stead_sim::cores::FLAWS.map(|(name, _)| name));
        let labels: Vec<String> = flaws.map(|name| name.replace('-', " ")).collect();
        assert_eq!(labels, IN_MESHES.map(|(bug, _)| bug.what().0));
    }
}
