//! How long a promise has to be: the only place where clock rates enter.
//!
//! A clock of rate `r` shows `r·t` after the true time `t`, with `1−ρ ≤ r ≤ 1+ρ`. A holder's lease and its
//! gate's slack are `L+s` on its own clock, so at most `(L+s)/(1−ρ)` in truth. A promise of `P` on the voter's
//! clock lasts at least `P/(1+ρ)`. So `P = (L+s)·(1+ρ)/(1−ρ)` covers the lease, whichever clocks run fast.
//!
//! **Invariant.** Rounded up, integers only.

use crate::limits::{
    CLOCK_DRIFT_PPM, GATE_SLACK_MAX, HANDOVER_GUARD, HANDOVER_GUARD_MIN, LEASE_MAX, LEASE_PROLONGED_BY,
};
use crate::time::Span;
use serde::{Deserialize, Serialize};

const MILLION: u64 = 1_000_000;

/// The length that one request asks for, in place of the plan's (rule P18).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Length {
    pub lease_ms: u32,
    /// How long the sender's gate may stay open after that.
    pub slack_ms: u32,
}

impl Length {
    /// No more than the longest lease, for which rules P2 and P7 allow.
    #[must_use]
    pub fn lease(self) -> Span {
        Span::from_ms(self.lease_ms.into()).min(LEASE_MAX)
    }

    /// As [`promise_span`]. A short lease has a shorter guard, because its frames are in flight only briefly.
    pub(crate) fn promise(self) -> Span {
        let slack = Span::from_ms(self.slack_ms.into()).min(GATE_SLACK_MAX);
        let guard = self.lease().part(6).clamp(HANDOVER_GUARD_MIN, HANDOVER_GUARD);
        on_any_clock(self.lease().plus(slack)).plus(guard)
    }
}

/// The length of a promise, from the receipt of a request, for a lease whose gate closes up to `slack` late.
/// [`HANDOVER_GUARD`] is added to separate the old holder's last frame from the new holder's first.
#[must_use]
pub(crate) const fn promise_span(lease: Span, slack: Span) -> Span {
    on_any_clock(lease.plus(slack)).plus(HANDOVER_GUARD)
}

/// The length of `lease` when it is prolonged.
pub(crate) fn prolonged_lease(lease: Span) -> Span {
    lease.plus(LEASE_PROLONGED_BY).min(LEASE_MAX)
}

/// The length of a promise that covers the prolonged lease, given one that covers the usual lease.
pub(crate) fn prolonged_promise(promise: Span) -> Span {
    promise.plus(on_any_clock(LEASE_PROLONGED_BY)).min(OUTLIVED)
}

/// The most that a voter's clock can show while the holder's shows `span`.
const fn on_any_clock(span: Span) -> Span {
    Span::from_ns(span.as_ns().saturating_mul(MILLION + CLOCK_DRIFT_PPM).div_ceil(MILLION - CLOCK_DRIFT_PPM))
}

/// The longest possible promise. A voter that lost its record stays silent for this long (P7), and a
/// configuration of this age has outlived every lease of the previous one (P2).
pub const OUTLIVED: Span = promise_span(LEASE_MAX, GATE_SLACK_MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_silence_after_a_forgetful_restart_is_five_and_a_half_seconds_scaled() {
        assert_eq!(OUTLIVED.as_ms(), 5_631);
    }

    proptest! {
        #[test]
        fn a_promise_outlives_the_lease_on_the_worst_pair_of_clocks(lease in 60_u64..=3_000, slack in 0_u64..=2_500) {
            let (lease, slack) = (Span::from_ms(lease), Span::from_ms(slack));
            // True ns, scaled by 10^12 to stay exact: the slowest holder against the fastest voter.
            let held = u128::from(lease.plus(slack).as_ns()) * 1_010_000;
            let promised = u128::from(promise_span(lease, slack).as_ns() - HANDOVER_GUARD.as_ns()) * 990_000;
            prop_assert!(promised >= held);
            prop_assert!(promised < held + 1_000_000, "no longer than needed");
        }

        #[test]
        fn no_request_gets_a_promise_that_outlasts_the_silence(lease_ms: u32, slack_ms: u32) {
            let length = Length { lease_ms, slack_ms };
            prop_assert!(length.lease() < length.promise() && length.promise() <= OUTLIVED);
        }

        #[test]
        fn a_prolonged_promise_covers_the_prolonged_lease(lease in 60_u64..=3_000, slack in 0_u64..=2_500) {
            let (lease, slack) = (Span::from_ms(lease), Span::from_ms(slack));
            let promised = prolonged_promise(promise_span(lease, slack));
            prop_assert!(promise_span(prolonged_lease(lease), slack) <= promised && promised <= OUTLIVED);
        }
    }
}
