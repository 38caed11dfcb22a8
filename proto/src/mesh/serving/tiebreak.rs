//! Asks for the third vote when a lease needs it: see [`crate::lease::tiebreaker`].
//!
//! **Invariant.** Only the record that both the configuration and the site name is asked, and a vote counts for that record alone.

use crate::lease::Rules;
use crate::lease::tiebreaker::{Swap, Swapped, Tiebreaker};
use crate::mesh::{Effect, Mesh, Task};
use crate::time::Instant;
use alloc::{boxed::Box, vec::Vec};

#[derive(Debug)]
pub(crate) struct Tiebreak {
    nonce: u64,
    /// With the fingerprint of its record.
    active: Option<(u64, Tiebreaker)>,
    deadline: Instant,
}

impl Tiebreak {
    pub(crate) const fn new(nonce: u64) -> Self {
        Self { nonce, active: None, deadline: Instant::NEVER }
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(crate) fn vote(&self, now: Instant) -> Option<Instant> {
        self.active.as_ref()?.1.vote(now)
    }
}

impl Mesh {
    pub(crate) fn match_tiebreaker_to_state(&mut self) {
        let config = &self.state.config;
        let counts = config.voters.contains(&self.me) && config.tiebreaker == self.state.wanted_tiebreaker();
        let record = config.tiebreaker.filter(|_| counts);
        if self.tiebreak.active.as_ref().map(|(record, _)| *record) != record {
            // Leases may still depend on an earlier ballot, so the new instance must not mistake it for its
            // own.
            let nonce = self.tiebreak.nonce.wrapping_add(1);
            let active = record.map(|record| (record, Tiebreaker::new(Rules::SOUND, self.me, nonce)));
            self.tiebreak = Tiebreak { active, ..Tiebreak::new(nonce) };
        }
    }

    pub(crate) fn tick_tiebreaker(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Some((dns, host)) = self.state.site.tiebreaker() else { return };
        let needed_at = self.needs_third_vote_at(now);
        let Some((_, tiebreaker)) = &mut self.tiebreak.active else { return };
        if let Some(swap) = tiebreaker.tick(now, needed_at) {
            out.push(Effect::Task(Task::Swap { dns: Box::new(dns.clone()), host: host.into(), swap }));
        }
        self.tiebreak.deadline = tiebreaker.deadline(needed_at);
    }

    pub(crate) fn take_swapped(&mut self, now: Instant, swap: &Swap, result: Swapped, out: &mut Vec<Effect>) {
        if let Some((_, tiebreaker)) = &mut self.tiebreak.active {
            tiebreaker.answer(now, swap, result);
            self.reconsider_all(now, out);
        }
    }
}
