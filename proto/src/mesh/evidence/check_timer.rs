//! When an external check is repeated, and when its failure counts.

use crate::time::{Instant, Span};

/// The retry interval after a failed check.
const AGAIN: Span = Span::from_ms(2_000);
/// The interval once the failure counts.
pub(crate) const CONFIRM_EVERY: Span = Span::from_ms(10_000);
/// How many consecutive checks must fail before the failure counts.
pub(crate) const TIMES: u32 = 3;
/// How long a result stays valid.
const COUNTS_FOR: Span = Span::from_ms(30_000);
/// The schedule of one check, and its consecutive failures.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckTimer {
    pub(crate) due: Instant,
    pub(crate) seen: Instant,
    pub(crate) wrong: u32,
}

impl CheckTimer {
    /// Records a result. Returns whether the failure counts from this result on.
    pub(crate) fn saw(&mut self, now: Instant, wrong: bool, every: Span) -> bool {
        self.wrong = if wrong { self.wrong.saturating_add(1) } else { 0 };
        self.seen = now;
        self.due = now.after(match self.wrong {
            0 => every,
            1..TIMES => AGAIN,
            TIMES.. => CONFIRM_EVERY,
        });
        self.wrong == TIMES
    }

    pub(crate) fn counts(&self, now: Instant) -> bool {
        self.wrong >= TIMES && now.since(self.seen) < COUNTS_FOR
    }

    /// Whether a check is due. If so, schedules the next one.
    pub(crate) fn take(&mut self, now: Instant, every: Span) -> bool {
        let due = self.due <= now;
        if due {
            self.due = now.after(every);
        }
        due
    }

    pub(crate) fn expedite(&mut self, now: Instant) {
        self.due = self.due.min(now.max(self.seen.after(AGAIN)));
    }
}
