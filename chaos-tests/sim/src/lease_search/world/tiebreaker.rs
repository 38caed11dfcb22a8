//! The tiebreaker of a schedule: one record behind a network that loses requests and answers, or delivers them a minute late.

use super::{Agent, Event, MS, Violation, World};
use stead_proto::lease::tiebreaker::{Swap, Swapped};
use stead_proto::time::Instant;

/// The record's fingerprint.
pub(super) const RECORD: u64 = 1;
/// Just below the agent's request timeout.
const SLOW: u64 = 9_800 * MS;
const LATE_MAX: u64 = 60_000 * MS;

impl World {
    pub(super) fn ask_tiebreaker(&mut self, host: usize) {
        let Some(it) = self.mix.tiebreaker_delay_max.and(self.hosts.get_mut(host)) else { return };
        let swap = it.tiebreaker.tick(it.clock.local(self.now), it.needs_vote_at);
        if let Some(swap) = swap.filter(|_| it.reaches_tiebreaker) {
            self.transmit(Event::Swap { host, swap: Box::new(swap) });
        }
    }

    pub(super) fn swap(&mut self, host: usize, swap: Box<Swap>) {
        let result = swap.apply(&mut self.ballot);
        self.log_step(|| format!("#{host} {swap:?}: {result:?}"));
        // Services get slow before they fail. A vote that comes late, and that no renewal follows, is the hardest case.
        let fails = result == Swapped::Done && swap.next.is_some() && self.rng.chance(150_000);
        if let Some(it) = self.hosts.get_mut(host).filter(|_| fails) {
            it.reaches_tiebreaker = false;
            return self.after(SLOW, Event::Swapped { host, swap, result });
        }
        let result = if self.rng.chance(self.mix.loss_ppm) { Swapped::Unknown } else { result };
        self.transmit(Event::Swapped { host, swap, result });
    }

    pub(super) fn swapped(&mut self, host: usize, swap: &Swap, result: Swapped) -> Result<(), Violation> {
        let Some(it) = self.hosts.get_mut(host).filter(|found| found.agent == Agent::Up) else {
            return Ok(());
        };
        let now = it.clock.local(self.now);
        it.tiebreaker.answer(now, swap, result);
        if it.tiebreaker.vote(now).is_some() {
            self.oracle.allow_any_epoch();
        }
        self.tick(host)
    }

    pub(super) fn toggle_outage(&mut self, host: usize) {
        if let Some(it) = self.hosts.get_mut(host) {
            it.reaches_tiebreaker = !it.reaches_tiebreaker;
        }
    }

    pub(super) fn change_demand(&mut self, host: usize) {
        if let Some(it) = self.hosts.get_mut(host) {
            it.demand = self.rng.pick(&[None, None, Some(Instant::ZERO), Some(Instant::NEVER)]);
        }
    }

    fn transmit(&mut self, event: Event) {
        if self.rng.chance(self.mix.loss_ppm) {
            return;
        }
        let usual = self.mix.tiebreaker_delay_max.unwrap_or_default();
        let most = if self.rng.chance(self.mix.late_ppm) { LATE_MAX } else { self.rng.pick(&[MS, usual]) };
        let delay = self.rng.between(1, most);
        self.after(delay, event);
    }
}
