//! Bounds the term that the mesh can plausibly have reached.
//!
//! The maximum term would halt the mesh, so nodes reject terms far above their own. But while there is no
//! leader, honest candidates raise their terms with each campaign, and a partitioned node falls further and
//! further behind. If only that node can win, for example because its log is the longest, a fixed bound would
//! prevent all future elections.
//!
//! **Invariant.** A hostile node can raise other nodes' terms by at most [`TERM_JUMP_MAX`], plus the same
//! amount per second without a leader. Honest candidates stay within half of that, so every voter accepts
//! their terms.

use crate::base::clock::Clock;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_proto::limits::TERM_JUMP_MAX;
use stead_proto::time::Instant;

#[derive(Debug)]
pub(super) struct Terms {
    clock: Arc<dyn Clock>,
    last: Mutex<LastLeader>,
}

/// The last term known to have had a leader, and when.
#[derive(Clone, Copy, Debug)]
struct LastLeader {
    term: u64,
    at: Instant,
}

impl Terms {
    pub(super) fn new(clock: Arc<dyn Clock>, term: u64) -> Self {
        let last = Mutex::new(LastLeader { term, at: clock.now() });
        Self { clock, last }
    }

    /// Records that a leader of `term` was just heard, or was stated by an operator. Call it only for a live
    /// leader: a node keeps naming its last leader until it votes for another.
    pub(super) fn led(&self, term: u64) {
        let mut last = self.lock();
        *last = LastLeader { term: term.max(last.term), at: self.clock.now() };
    }

    /// The highest term that honest elections can have reached. Jumps are measured from it.
    pub(super) fn plausible(&self) -> u64 {
        self.lock().after(self.clock.now(), TERM_JUMP_MAX)
    }

    /// The term above which to campaign if a voter reports the term `highest_term`.
    pub(super) fn above(&self, highest_term: u64) -> u64 {
        highest_term.min(self.lock().after(self.clock.now(), TERM_JUMP_MAX / 2))
    }

    fn lock(&self) -> MutexGuard<'_, LastLeader> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LastLeader {
    fn after(self, now: Instant, per_second: u64) -> u64 {
        self.term.saturating_add(per_second.saturating_mul(now.since(self.at).as_ms()) / 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::time::Span;

    fn after(seconds: u64, per_second: u64) -> u64 {
        let led = LastLeader { term: 7, at: Instant::ZERO };
        led.after(Instant::ZERO.after(Span::from_ms(1_000 * seconds)), per_second)
    }

    #[test]
    fn the_plausible_term_grows_while_there_is_no_leader() {
        assert_eq!([after(0, 64), after(10, 64), after(10, 32)], [7, 647, 327]);
    }

    #[test]
    fn a_century_without_a_leader_stays_far_below_the_maximum_term() {
        assert!(after(100 * 366 * 86_400, TERM_JUMP_MAX) < stead_proto::limits::TERM_MAX / 1_000_000);
    }
}
