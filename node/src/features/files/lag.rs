//! How much of the latest changes a copy may lack.
//!
//! The age of a copy is a sawtooth: it grows until the next changes have arrived, and then drops. A report is made just after a drop, but a
//! power cut comes at any moment. So the figure is the highest recent tooth, or the present age if that is greater.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long a tooth counts. A longer one is an outage, which says nothing about the next.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(super) struct Lag {
    /// The copy has all changes up to this time.
    complete_at: Option<Instant>,
    /// When each tooth ended, and its height.
    teeth: VecDeque<(Instant, Duration)>,
}

impl Lag {
    /// From `now` on, the copy has all changes up to `complete_at`.
    pub(super) fn advance(&mut self, complete_at: Instant, now: Instant) {
        let height = self.age(now).unwrap_or_default();
        let age_of_changes = now.saturating_duration_since(complete_at);
        // Changes that were slow to come are no outage: the next will be as slow.
        let is_outage = height.saturating_sub(2 * age_of_changes) > REMEMBERED_FOR;
        self.teeth.retain(|(ended, other)| *other > height && counts(*ended, *other, now));
        if !is_outage {
            self.teeth.push_back((now, height));
        }
        self.complete_at = self.complete_at.max(Some(complete_at));
    }

    /// `None` if the copy was never complete.
    pub(super) fn age(&self, now: Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.complete_at?))
    }

    /// What a power cut would lose at most, if the next changes travel like the last.
    pub(super) fn bound(&self, now: Instant) -> Option<Duration> {
        let recent = self.teeth.iter().filter(|(ended, height)| counts(*ended, *height, now));
        Some(recent.map(|(_, height)| *height).fold(self.age(now)?, Duration::max))
    }
}

pub(super) fn as_ms(length: Duration) -> u32 {
    length.as_millis().try_into().unwrap_or(u32::MAX)
}

/// A slow copy has had its next tooth before the last one is forgotten.
fn counts(ended: Instant, height: Duration, now: Instant) -> bool {
    now.saturating_duration_since(ended) < REMEMBERED_FOR.max(height)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn right_after_a_round_the_bound_covers_the_whole_next_one() {
        let start = Instant::now();
        let mut lag = Lag::default();
        assert_eq!(lag.bound(start), None);
        for round in 1..100 {
            let now = start + 7 * round * SECOND;
            lag.advance(now - 2 * SECOND, now);
            assert!(round == 1 || lag.bound(now) == Some(9 * SECOND), "round {round}");
        }
    }

    #[test]
    fn the_bound_grows_while_the_copy_stands_still_and_an_outage_is_forgotten_at_its_end() {
        let start = Instant::now();
        let mut lag = Lag::default();
        lag.advance(start, start);
        let later = start + 500 * SECOND;
        assert_eq!(lag.bound(later), Some(500 * SECOND));

        lag.advance(later - SECOND, later);
        assert_eq!(lag.bound(later), Some(SECOND));
    }

    #[test]
    fn one_slow_round_counts_for_a_minute() {
        let start = Instant::now();
        let mut lag = Lag::default();
        let mut bounds = Vec::new();
        for second in [0].into_iter().chain(20..100) {
            let now = start + second * SECOND;
            lag.advance(now, now);
            bounds.push(lag.bound(now).unwrap().as_secs());
        }
        assert_eq!([bounds[1], bounds[55], bounds[70]], [20, 20, 1]);
    }
}
