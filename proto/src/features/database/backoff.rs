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
}
