//! The monotonic clock for lease deadlines, and the wall clock for display.
//!
//! **Invariant.** The monotonic clock keeps counting during suspend (`CLOCK_BOOTTIME`). The kernel's lease
//! gate uses the same clock.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use stead_proto::time::Instant;

#[cfg(target_os = "linux")]
const SINCE_BOOT: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// A node's clocks, real or simulated.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// Nanoseconds since boot. All decisions use this time.
    fn now(&self) -> Instant;
    /// Wall-clock time, for display only.
    fn unix_ms(&self) -> u64;
}

#[derive(Clone, Copy, Debug)]
pub struct MachineClock;

impl Clock for MachineClock {
    fn now(&self) -> Instant {
        now()
    }

    fn unix_ms(&self) -> u64 {
        unix_ms()
    }
}

/// Nanoseconds since boot.
#[must_use]
pub fn now() -> Instant {
    let time = clock_gettime(SINCE_BOOT);
    let seconds = u64::try_from(time.tv_sec).expect("the time since boot is not negative");
    let ns = u64::try_from(time.tv_nsec).expect("nanoseconds of a second are not negative");
    Instant::from_ns(seconds.saturating_mul(1_000_000_000).saturating_add(ns))
}

/// Microseconds since an earlier reading of [`now`].
#[must_use]
pub fn us_since(earlier: Instant) -> u64 {
    now().since(earlier).as_ns() / 1_000
}

/// Wall-clock time, for display only.
#[must_use]
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::now;

    #[test]
    fn time_since_boot_grows() {
        let earlier = now();
        assert!(earlier.as_ns() > 0);
        assert!(now() >= earlier);
    }
}
