//! What came of a run, as one line that the parent process reads.

use super::faults::Struck;
use super::invariants::{Seen, Violation};
use super::world::World;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a process prints of its run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Printed {
    /// What follows from the seed.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// What does not: the time that it took a core, in ms.
    pub cpu_ms: u64,
}

/// One run, or many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Of one run: its seed.
    pub seed: u64,
    /// Of one run: its trace; of many, that of the one that ended last.
    pub trace: String,
    /// Virtual time, in ms.
    pub simulated_ms: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// Directed links that were cut, healed or got other weather.
    pub link_faults: u64,
    /// Leaders, each in each of its terms.
    pub leaders: u64,
    /// Times that the endpoint came to another node.
    pub takeovers: u64,
    /// Commands in the log.
    pub entries: u64,
    /// Orders that were acknowledged.
    pub acked: u64,
    /// Hostile servers that their peers cut off.
    pub isolated: u64,
    /// What was violated, if something was.
    pub violation: Option<String>,
}

impl Outcome {
    /// Adds what another run came to.
    pub fn add(&mut self, run: &Self) {
        // Of many traces none is left but the last: only a sum of one run has its own.
        self.trace.clone_from(&run.trace);
        self.simulated_ms += run.simulated_ms;
        for (fault, count) in &run.faults {
            *self.faults.entry(fault.clone()).or_default() += count;
        }
        self.link_faults += run.link_faults;
        self.leaders += run.leaders;
        self.takeovers += run.takeovers;
        self.entries += run.entries;
        self.acked += run.acked;
        self.isolated += run.isolated;
    }

    /// Of a run that has just ended.
    #[must_use]
    pub fn of(seed: u64, world: &World, struck: Struck) -> Self {
        let Seen { leaders, takeovers, entries, acked, isolated } = world.judge.seen();
        Self {
            seed,
            trace: world.judge.trace().to_string(),
            simulated_ms: world.time.ms(),
            faults: struck
                .faults
                .into_iter()
                .map(|(fault, count)| (fault.name().to_owned(), count))
                .collect(),
            link_faults: struck.links,
            leaders,
            takeovers,
            entries,
            acked,
            isolated,
            violation: world.judge.verdict().as_ref().map(Violation::to_string),
        }
    }
}
