//! The difference between two readings of counters that can be reset.
//!
//! **Invariant.** A reset or wrapped counter never overcounts. A counter that decreased for any reason yields
//! at most [`SINCE_RESET_MAX`].

/// Packets between two readings: ten million a second.
const SINCE_RESET_MAX: u64 = 1 << 20;

/// The increase of each counter between two readings.
///
/// A counter that decreased was reset, or wrapped at an unknown width, and counts from zero. If its value is
/// too high for that, it lost part of its sum (a NIC now has fewer queues). The remainder is old, so this
/// reading yields zero.
pub(super) fn difference<const N: usize>(now: &[u64; N], then: &[u64; N]) -> [u64; N] {
    let mut counted = *now;
    for (counted, then) in counted.iter_mut().zip(then) {
        let from_zero = *counted <= then / 2 && *counted <= SINCE_RESET_MAX;
        *counted = counted.checked_sub(*then).unwrap_or(if from_zero { *counted } else { 0 });
    }
    counted
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_counter_that_went_back_counts_from_zero() {
        assert_eq!(difference(&[10, 3, u64::MAX], &[4, 9, u64::MAX]), [6, 3, 0]);
    }

    #[test]
    fn a_nic_with_fewer_queues_causes_no_spike() {
        let then = [4_000_000_000, 1_000, 4_000_000_000];
        assert_eq!(difference(&[3_999_999_999, 900, 1_000_000_000], &then), [0, 0, 0]);
    }

    proptest! {
        #[test]
        fn a_wrapped_counter_never_overcounts(
            width in prop_oneof![Just(32), Just(40), Just(48), Just(64)],
            before in any::<u64>(),
            near_the_end in 0..2_000_000_u64,
            at_the_end in any::<bool>(),
            happened in 0..SINCE_RESET_MAX,
        ) {
            let last = u64::MAX >> (64 - width);
            let before = if at_the_end { last - near_the_end } else { before & last };
            let after = before.wrapping_add(happened) & last;
            let [counted] = difference(&[after], &[before]);
            let lost = if after < before { last - before + 1 } else { 0 };
            prop_assert_eq!(counted, happened - lost);
        }

        #[test]
        fn a_reset_counter_yields_the_count_since_the_reset(
            since in 0..=SINCE_RESET_MAX,
            before in any::<u64>(),
        ) {
            let [counted] = difference(&[since], &[before.max(2 * since + 1)]);
            prop_assert_eq!(counted, since);
        }

        #[test]
        fn a_decreased_counter_yields_a_bounded_delta(
            before in any::<u64>(),
            after in any::<u64>(),
        ) {
            let (after, before) = (after.min(before), after.max(before));
            let [counted] = difference(&[after], &[before]);
            prop_assert!(counted <= SINCE_RESET_MAX);
        }
    }
}
