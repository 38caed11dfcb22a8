//! The result of a run, printed as one line for the parent process.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a process prints of its run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Printed {
    /// The deterministic part.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// CPU time, which varies between runs.
    pub cpu_ms: u64,
}

/// One run, or many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The seed of a single run.
    pub seed: u64,
    /// The trace hash. In a sum, that of the run that ended last.
    pub trace: String,
    /// Virtual time, in ms.
    pub simulated_ms: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// Directed links that were cut, restored or degraded.
    pub link_faults: u64,
    /// Distinct pairs of term and leader.
    pub leaders: u64,
    /// Changes of holder.
    pub takeovers: u64,
    /// Commands in the log.
    pub entries: u64,
    /// Acknowledged operator commands.
    pub acked: u64,
    /// Hostile servers that were isolated.
    pub isolated: u64,
    /// The first violation, or that of each rule if the run went on.
    pub violation: Option<String>,
}

impl Outcome {
    pub fn add(&mut self, run: &Self) {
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
}
