//! A few runs that together inject every fault and reach every coverage mark.
//!
//! Their seeds are kept, as those of [`crate::planted`] bugs are. If they no longer cover everything, more seeds are run, and
//! `cargo sim cores --cover` prints the seeds to keep instead.

use super::play;
use crate::mesh::step_log::StepLog;
use crate::mesh::swarm::Fault;
use std::collections::BTreeSet;
use std::time::Duration;
use stead_proto::marks::Mark;

const KEPT: &[u64] = &[3, 6, 8, 10, 20, 260, 1, 7];
/// The seeds after which the search gives up.
const SEEDS: u64 = 500;
const LASTS: Duration = Duration::from_secs(600);
/// `trials` reaches the first of these, and the runs with rollbacks, restarts, a last server and a liar the others.
const ELSEWHERE: [Mark; 5] =
    [Mark::BlamedNetwork, Mark::Rejoined, Mark::KeptForRestart, Mark::VotesAlone, Mark::Quarantined];

/// Runs seeds until everything is covered. Calls `progress` with each seed and all that its run has covered, and returns the seeds
/// that added something. Marks count for the whole process, so other threads may cover some.
///
/// # Errors
/// The first violation, or what no run has covered.
pub fn cover(mut progress: impl FnMut(u64, &BTreeSet<String>)) -> Result<Vec<u64>, String> {
    let marks = || Mark::ALL.iter().filter(|mark| !ELSEWHERE.contains(mark));
    let faults = Fault::ALL.into_iter().filter(|(fault, _)| fault.applies_to_cores());
    let mut missing: BTreeSet<String> =
        marks().map(|mark| format!("{mark:?}")).chain(faults.map(|(_, name)| name.into())).collect();
    let mut useful = Vec::new();
    for seed in KEPT.iter().copied().chain((1..=SEEDS).filter(|seed| !KEPT.contains(seed))) {
        let before: Vec<u64> = marks().map(|mark| mark.hits()).collect();
        let outcome = play(seed, LASTS, StepLog::default()).outcome;
        if let Some(violation) = outcome.violation {
            return Err(format!("seed {seed}: {violation}"));
        }
        let reached = marks().zip(before).filter(|(mark, before)| mark.hits() > *before);
        let covered =
            reached.map(|(mark, _)| format!("{mark:?}")).chain(outcome.faults.into_keys()).collect();
        progress(seed, &covered);
        if !missing.is_disjoint(&covered) {
            useful.push(seed);
            missing = &missing - &covered;
        }
        if missing.is_empty() {
            return Ok(useful);
        }
    }
    Err(format!("no run has covered {missing:?}"))
}
