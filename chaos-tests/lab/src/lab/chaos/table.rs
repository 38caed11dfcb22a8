//! The results of a run, by kind of fault.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::journal::ResourceUse;
use super::kind::Kind;
use super::play::RoundResult;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Row {
    /// The number of injections.
    pub dealt: usize,
    /// The longest outage during this fault, in rounds within the mesh's fault tolerance.
    pub outage_ms_max: u64,
    /// The longest outage in the other rounds.
    pub beyond_ms_max: u64,
}

/// The figures of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Table {
    /// By kind.
    pub kinds: BTreeMap<&'static str, Row>,
    /// How many faults.
    pub faults: usize,
    /// How many rounds.
    pub rounds: usize,
    /// Rounds beyond the mesh's fault tolerance.
    pub beyond: usize,
    /// How often the endpoint went from one node to another, or back.
    pub moves: usize,
    /// How many frames answered for the endpoint.
    pub frames: usize,
    /// How many visits.
    pub visits: usize,
    /// The longest time from a repair until the mesh was healthy.
    pub healing_ms_max: u64,
    /// The highest resource use of an agent.
    pub taken_max: ResourceUse,
    /// The most cases that were open at once.
    pub cases_max: usize,
    /// Acknowledged operator commands.
    pub orders: u64,
    /// Violations.
    pub wrong: Vec<String>,
}

impl Table {
    pub fn add(&mut self, played: &RoundResult) {
        for dealt in &played.dealt {
            let row = self.kinds.entry(dealt.strike.kind.name()).or_default();
            row.dealt += 1;
            let longest = if played.beyond { &mut row.beyond_ms_max } else { &mut row.outage_ms_max };
            *longest = (*longest).max(dealt.outage.as_ms());
        }
        self.faults += played.dealt.len();
        self.rounds += 1;
        self.beyond += usize::from(played.beyond);
        self.moves += played.holds.saturating_sub(1);
        self.frames += played.frames;
        self.visits += played.visits;
        self.healing_ms_max = self.healing_ms_max.max(played.healing.as_ms());
        self.taken_max.memory_mb = self.taken_max.memory_mb.max(played.taken.memory_mb);
        self.taken_max.descriptors = self.taken_max.descriptors.max(played.taken.descriptors);
        self.cases_max = self.cases_max.max(played.heard.cases_max);
        self.wrong.extend(played.wrong.iter().cloned());
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<20} {:>5} {:>16} {:>20}", "fault", "count", "longest outage", "… beyond tolerance")?;
        for kind in Kind::ALL {
            let Some(row) = self.kinds.get(kind.name()) else { continue };
            let (longest, beyond) =
                (format!("{} ms", row.outage_ms_max), format!("{} ms", row.beyond_ms_max));
            writeln!(f, "{:<20} {:>5} {longest:>16} {beyond:>20}", kind.name(), row.dealt)?;
        }
        writeln!(
            f,
            "{} faults of {} kinds in {} rounds; {} rounds exceeded the mesh's fault tolerance",
            self.faults,
            self.kinds.len(),
            self.rounds,
            self.beyond
        )?;
        writeln!(
            f,
            "the endpoint moved {} times; {} frames answered for it; {} visits; {} commands acknowledged",
            self.moves, self.frames, self.visits, self.orders
        )?;
        write!(
            f,
            "always healthy again within {} ms; an agent used at most {} MB and {} descriptors; at most \
             {} open cases",
            self.healing_ms_max, self.taken_max.memory_mb, self.taken_max.descriptors, self.cases_max
        )
    }
}
