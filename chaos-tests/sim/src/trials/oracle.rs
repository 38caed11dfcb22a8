//! The invariants of a trial.

use super::scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};

/// The most checks that liars may trigger on an honest node. Each liar's three false accusations cost a dozen
/// checks, and it is then ignored for an hour.
const LOOKS_MAX: u32 = 150;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("node {subject} is honest, and was isolated after {ms} ms")]
    HonestIsolated { subject: u64, ms: u64 },
    #[error("node {subject} is hostile, and node {by} never isolated it")]
    HostileNotIsolated { subject: u64, by: u64 },
    /// A second isolation began before the roster had followed the first.
    #[error("node {subject} was isolated while another isolation was pending")]
    TwoAtOnce { subject: u64 },
    /// Too few nodes are left for a majority.
    #[error("{0} nodes are isolated")]
    TooMany(usize),
    /// Liars keep honest nodes busy.
    #[error("liars triggered more than {LOOKS_MAX} checks on node {0}")]
    Busy(u64),
}

/// Watches one trial.
#[derive(Clone, Debug)]
pub struct Oracle {
    hostile: BTreeMap<u64, u64>,
    liars: BTreeSet<u64>,
    leader: u64,
    budget: usize,
    honest: Vec<u64>,
    out: BTreeMap<u64, BTreeSet<u64>>,
    pending: BTreeSet<u64>,
    looks: BTreeMap<u64, u32>,
    /// How long each isolation took until the last honest node knew, in ms.
    pub took_ms: Vec<u64>,
}

impl Oracle {
    #[must_use]
    pub fn new(scenario: &Scenario) -> Self {
        let liars: BTreeSet<u64> = scenario.liars.iter().map(|(node, _)| *node).collect();
        Self {
            hostile: scenario.hostile.iter().copied().collect(),
            leader: scenario.leader,
            budget: usize::try_from((scenario.n - 1) / 2).unwrap_or_default(),
            honest: (1..=scenario.n).filter(|node| !liars.contains(node)).collect(),
            liars,
            out: BTreeMap::new(),
            pending: BTreeSet::new(),
            looks: BTreeMap::new(),
            took_ms: Vec::new(),
        }
    }

    pub(super) fn isolated(&mut self, by: u64, subject: u64, ms: u64) -> Result<(), Fault> {
        if !self.liars.contains(&subject) {
            return Err(Fault::HonestIsolated { subject, ms });
        }
        let known = self.out.contains_key(&subject);
        if !known
            && !self.pending.is_empty()
            && subject != self.leader
            && !self.pending.contains(&self.leader)
        {
            return Err(Fault::TwoAtOnce { subject });
        }
        if !known {
            self.pending.insert(subject);
        }
        let who = self.out.entry(subject).or_default();
        who.insert(by);
        if who.len() == self.honest.len()
            && let Some(from) = self.hostile.get(&subject)
        {
            self.took_ms.push(ms.saturating_sub(*from));
        }
        if self.out.len() > self.budget {
            return Err(Fault::TooMany(self.out.len()));
        }
        Ok(())
    }

    pub(super) fn removed(&mut self, subject: u64) {
        self.pending.remove(&subject);
    }

    pub(super) fn looked(&mut self, node: u64) -> Result<(), Fault> {
        let looks = self.looks.entry(node).or_default();
        *looks += 1;
        if *looks > LOOKS_MAX { Err(Fault::Busy(node)) } else { Ok(()) }
    }

    pub(super) fn end(&self) -> Result<(), Fault> {
        for subject in self.hostile.keys() {
            for by in &self.honest {
                if !self.out.get(subject).is_some_and(|who| who.contains(by)) {
                    return Err(Fault::HostileNotIsolated { subject: *subject, by: *by });
                }
            }
        }
        Ok(())
    }
}
