//! Which earlier states of a SQLite database a server keeps: many recent ones, and ever fewer old ones.

use crate::limits::{ABSENCE_MS_MAX, DAY_MS};

/// History and trash outlast the longest absence by this, and last this long on a disk that is getting full.
pub const KEPT_MS_MIN: u64 = 14 * DAY_MS;
pub const KEPT_MS: u64 = ABSENCE_MS_MAX + KEPT_MS_MIN;
/// A state is kept if the last kept one is so much older.
pub const KEEP_EVERY_MS: u64 = 600_000;
pub const STATES_MAX: usize = 40;

/// The state to delete next, if there are more than `room` or one has expired. `times` are those at which the states began,
/// sorted. The newest always stays, and the oldest as long as there is another to delete.
#[must_use]
pub fn surplus(times: &[u64], room: usize, now_unix_ms: u64) -> Option<u64> {
    let [oldest, next, ..] = times else { return None };
    if now_unix_ms.saturating_sub(*next) > KEPT_MS {
        return Some(*oldest);
    }
    // The gap that it would leave, in thousandths of its age.
    let cost = |[before, at, after]: &[u64; 3]| {
        after.saturating_sub(*before).saturating_mul(1_000) / now_unix_ms.saturating_sub(*at).max(1)
    };
    let triples = times.windows(3).filter_map(|three| <[u64; 3]>::try_from(three).ok());
    let cheapest = triples.min_by_key(cost).map_or(*oldest, |[_, at, _]| at);
    (times.len() > room.min(STATES_MAX)).then_some(cheapest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn after_the_longest_absence_there_is_a_state_from_before_it_and_one_near_any_later_moment() {
        let (mut times, end) = (Vec::new(), 2 * KEPT_MS);
        for now in (0..=end).step_by(KEEP_EVERY_MS.try_into().unwrap()) {
            times.push(now);
            while let Some(surplus) = surplus(&times, usize::MAX, now) {
                times.retain(|at| *at != surplus);
            }
        }
        assert!(times.len() <= STATES_MAX && end - times[0] >= KEPT_MS);
        for ago in [KEEP_EVERY_MS * 3, DAY_MS, 21 * DAY_MS, ABSENCE_MS_MAX] {
            let found = times.iter().rfind(|at| **at <= end - ago).unwrap();
            assert!(end - found <= 2 * ago, "{ago}: {times:?}");
        }
    }

    #[test]
    fn without_room_the_newest_state_stays() {
        assert_eq!(
            [&[1, 2, 3][..], &[1, 3], &[3]].map(|times| surplus(times, 0, 9)),
            [Some(2), Some(1), None]
        );
    }
}
