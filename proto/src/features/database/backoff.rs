//! A pause that doubles each time it is needed again soon.

use crate::time::{Instant, Span};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    until: Instant,
    pause: Span,
}

impl Backoff {
    pub(super) fn is_over(self, now: Instant) -> bool {
        now >= self.until
    }

    /// Begins the next pause. After a quiet time of `max`, it is `min` again.
    pub(super) fn extend(&mut self, now: Instant, [min, max]: [Span; 2]) {
        self.pause = if now.since(self.until) >= max { min } else { self.pause.times(2).clamp(min, max) };
        self.until = now.after(self.pause);
    }

    /// Makes the next pause the shortest, if the last one has been over for `quiet`.
    pub(super) fn forget_after(&mut self, now: Instant, quiet: Span) {
        if now.since(self.until) >= quiet {
            self.pause = Span::ZERO;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_recurs_within_the_quiet_time_makes_the_pause_grow() {
        for (gap_ms, pause_ms) in [(3_000, 60_000), (6_000, 500)] {
            let mut backoff = Backoff::default();
            for _ in 0..10 {
                let now = backoff.until.after(Span::from_ms(gap_ms));
                backoff.forget_after(now, Span::from_ms(5_000));
                backoff.extend(now, [Span::from_ms(500), Span::from_ms(60_000)]);
            }
            assert_eq!(backoff.pause.as_ms(), pause_ms);
        }
    }
}
