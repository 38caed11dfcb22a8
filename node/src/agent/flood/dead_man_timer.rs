//! The core's dead-man timer. The flood monitor renews the kernel's timer only while this one runs.
//!
//! **Invariant.** Only a core that handles events resets it. If the core hangs, the kernel falls back to the
//! SYN limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use stead_proto::time::{Instant, Span};

/// Long enough for several resets to be late.
const TIMEOUT: Span = Span::from_ms(2_000);

/// Clones share one deadline.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeadManTimer {
    until_ns: Arc<AtomicU64>,
    ended: Arc<AtomicBool>,
}

impl DeadManTimer {
    pub(crate) fn reset(&self, now: Instant) {
        self.until_ns.store(now.after(TIMEOUT).as_ns(), Ordering::Release);
    }

    /// Stops the timer permanently, because this node was isolated.
    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub(crate) fn is_running(&self, now: Instant) -> bool {
        !self.has_ended() && now.as_ns() < self.until_ns.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timer_expires_two_seconds_after_the_last_reset() {
        let timer = DeadManTimer::default();
        assert!(!timer.is_running(Instant::ZERO));
        timer.reset(Instant::ZERO);
        assert!(timer.clone().is_running(Instant::ZERO.after(Span::from_ms(1_999))));
        assert!(!timer.is_running(Instant::ZERO.after(Span::from_ms(2_000))));
    }

    #[test]
    fn an_isolated_node_cannot_reset_the_timer() {
        let timer = DeadManTimer::default();
        timer.reset(Instant::ZERO);
        timer.clone().end();
        timer.reset(Instant::ZERO);
        assert!(!timer.is_running(Instant::ZERO));
    }
}
