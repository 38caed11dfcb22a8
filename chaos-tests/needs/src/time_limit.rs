//! Limits on real time in tests.
//!
//! A debug build beside other tests is too slow and too noisy to show a target. So there a limit is a generous deadline, and only
//! a release build is held to the target itself. `.ci/release` runs these tests so, one at a time.

use std::time::Duration;

/// How long something may take whose target in a release build is `target_ms`, in milliseconds.
#[must_use]
pub const fn time_limit_ms(target_ms: u64) -> u64 {
    if cfg!(debug_assertions) { 2 * target_ms + 2_000 } else { target_ms }
}

/// The same as [`time_limit_ms`], as a duration.
#[must_use]
pub const fn time_limit(target_ms: u64) -> Duration {
    Duration::from_millis(time_limit_ms(target_ms))
}
