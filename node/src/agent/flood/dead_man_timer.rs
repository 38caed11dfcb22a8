//! The core's dead-man timer. The flood monitor renews the kernel's timer only while this one runs.
//!
//! **Invariant.** Only a core that handles events resets it. If the core hangs, the kernel falls back to the
//! SYN limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use stead_proto::time::{Instant, Span};

/// Long enough for several resets to be late.
const LEAVE: Span = Span::from_ms(2_000);

/// Clones share one deadline.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeadManTimer {
    until_ns: Arc<AtomicU64>,
    ended: Arc<AtomicBool>,
}

impl DeadManTimer {
    pub(crate) fn give(&self, now: Instant) {
        self.until_ns.store(now.after(LEAVE).as_ns(), Ordering::Release);
    }

    /// Stops the timer permanently, because this node was isolated.
    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub(crate) fn lasts(&self, now: Instant) -> bool {
        !self.has_ended() && now.as_ns() < self.until_ns.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leave_ends_two_seconds_after_the_last_sign_of_life() {
        let leave = DeadManTimer::default();
        assert!(!leave.lasts(Instant::ZERO));
        leave.give(Instant::ZERO);
        assert!(leave.clone().lasts(Instant::ZERO.after(Span::from_ms(1_999))));
        assert!(!leave.lasts(Instant::ZERO.after(Span::from_ms(2_000))));
    }

    #[test]
    fn who_was_cut_off_has_no_leave_any_more() {
        let leave = DeadManTimer::default();
        leave.give(Instant::ZERO);
        leave.clone().end();
        leave.give(Instant::ZERO);
        assert!(!leave.lasts(Instant::ZERO));
    }
}
