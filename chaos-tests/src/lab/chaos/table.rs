//! What a run came to, by kind of fault.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::journal::Taken;
use super::kind::Kind;
use super::play::Played;

/// How often a kind was dealt, and what visitors noticed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Row {
    /// How often.
    pub dealt: usize,
    /// The longest outage that it caused or was part of, where no more was broken than a mesh can lose.
    pub outage_ms_max: u64,
    /// The longest where more was broken.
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
    /// How many of them broke more than a mesh can lose.
    pub beyond: usize,
    /// How often the endpoint went from one node to another, or back.
    pub moves: usize,
    /// How many frames answered for the endpoint.
    pub frames: usize,
    /// How many visits.
    pub visits: usize,
    /// How long the mesh needed at most until it was well after all was healed.
    pub healing_ms_max: u64,
    /// The most that one agent took.
    pub taken_max: Taken,
    /// The most open cases at one time: questions that came to nothing.
    pub cases_max: usize,
    /// How many orders were acknowledged.
    pub orders: u64,
    /// All that must not be.
    pub wrong: Vec<String>,
}

impl Table {
    /// Adds what came of a round.
    pub fn add(&mut self, played: &Played) {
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
        writeln!(f, "{:<20} {:>5} {:>16} {:>20}", "fault", "dealt", "longest outage", "… with most broken")?;
        for kind in Kind::ALL {
            let Some(row) = self.kinds.get(kind.name()) else { continue };
            let (longest, beyond) =
                (format!("{} ms", row.outage_ms_max), format!("{} ms", row.beyond_ms_max));
            writeln!(f, "{:<20} {:>5} {longest:>16} {beyond:>20}", kind.name(), row.dealt)?;
        }
        writeln!(
            f,
            "{} faults of {} kinds in {} rounds, {} of them with more broken than a mesh can lose",
            self.faults,
            self.kinds.len(),
            self.rounds,
            self.beyond
        )?;
        writeln!(
            f,
            "the endpoint moved {} times; {} frames answered for it; {} visits; {} orders acknowledged",
            self.moves, self.frames, self.visits, self.orders
        )?;
        write!(
            f,
            "well again within {} ms each time; an agent took at most {} MB and {} descriptors; at most {} open cases",
            self.healing_ms_max, self.taken_max.memory_mb, self.taken_max.descriptors, self.cases_max
        )
    }
}
