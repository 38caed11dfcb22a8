//! The time of a snapshot: that of its data, which may be older than the dump.
//!
//! **Invariant.** A snapshot is never dated before the newest one. So a hostile source cannot push an older snapshot out of its day.

use super::Snapshot;
use crate::features::files::standstill::Age;

/// A copy is often some seconds behind. With older data, the other sources are asked first.
pub const AGE_TOLERATED: Age = Age::Ms(60_000);

/// The time of a dump that was asked for at `asked_unix_ms`. `None` if it has nothing that the `newest` snapshot lacks.
#[must_use]
pub fn date_of(age: Age, asked_unix_ms: u64, newest: Option<&Snapshot>) -> Option<u64> {
    let earliest = newest.map(|newest| newest.unix_ms + 1);
    let Age::Ms(age_ms) = age else {
        // The part that stands still is at least as new as the last snapshot in which it did not.
        return earliest;
    };
    let unix_ms = asked_unix_ms.saturating_sub(age_ms);
    match earliest {
        Some(earliest) if unix_ms < earliest => (age <= AGE_TOLERATED).then_some(earliest),
        Some(_) | None => Some(unix_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;

    const NOW: u64 = 9_000_000;

    #[test]
    fn a_snapshot_has_the_time_of_its_data() {
        assert_eq!(date_of(Age::Ms(0), NOW, None), Some(NOW));
        assert_eq!(date_of(Age::Ms(300_000), NOW, Some(&snapshot(1_000))), Some(NOW - 300_000));
    }

    #[test]
    fn a_copy_that_has_stood_still_since_before_the_newest_snapshot_gives_none() {
        assert_eq!(date_of(Age::Ms(300_000), NOW, Some(&snapshot(NOW - 200_000))), None);
        assert_eq!(date_of(Age::Ms(u64::MAX), NOW, Some(&snapshot(1_000))), None);
    }

    #[test]
    fn two_dumps_in_a_row_of_a_copy_that_is_a_little_behind_stay_in_order() {
        assert_eq!(date_of(Age::Ms(3_000), NOW, Some(&snapshot(NOW - 1_000))), Some(NOW - 999));
    }

    #[test]
    fn a_snapshot_with_an_old_part_makes_the_backup_no_newer() {
        assert_eq!(date_of(Age::PartlyOld, NOW, Some(&snapshot(1_000))), Some(1_001));
        assert_eq!(date_of(Age::PartlyOld, NOW, None), None);
    }

    fn snapshot(unix_ms: u64) -> Snapshot {
        Snapshot { id: String::new(), unix_ms, bytes: 1, from: String::new() }
    }
}
