//! Which snapshots may go although the last run has not passed all checks. Without that, a proof that keeps failing would
//! fill the disk, and a full disk would never get room again.
//!
//! **Invariant.** The last proven snapshot stays.

use super::spec::Keep;
use super::{Snapshot, newest};
use crate::limits::DAY_MS;
use alloc::{collections::BTreeSet, vec::Vec};

/// An unproven dump of so many times the size of the proven one, or else of the median, is a mistake or an attack, if it fills the disk.
pub(super) const OVERSIZED: u64 = 4;
/// One snapshot stays for each such period, and so at least one for each calendar month. Three periods cover a month.
const PERIOD_MS: u64 = 14 * DAY_MS;

/// Why the usual expiry has not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Only the snapshots since the last proven one are thinned, so that bad ones never push out good ones.
    ProofFails,
    Shrunk,
    DiskFull,
}

/// Those of the sorted `snapshots` to remove.
#[must_use]
pub fn expendable(
    snapshots: &[Snapshot],
    keep: Keep,
    proven_unix_ms: Option<u64>,
    obstacle: Obstacle,
    now_unix_ms: u64,
) -> Vec<&Snapshot> {
    let proven = snapshots.iter().find(|snapshot| Some(snapshot.unix_ms) == proven_unix_ms);
    let mut sizes = Vec::from_iter(snapshots.iter().map(|snapshot| snapshot.bytes));
    sizes.sort_unstable();
    let usual = proven.map(|proven| &proven.bytes).or(sizes.get(sizes.len().saturating_sub(1) / 2));
    let (mut days, mut months, mut found) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (place, snapshot) in snapshots.iter().rev().enumerate() {
        let is_later = proven_unix_ms.is_none_or(|proven| snapshot.unix_ms > proven);
        let is_oversized = is_later && usual.is_some_and(|usual| snapshot.bytes / OVERSIZED > *usual);
        if obstacle == Obstacle::DiskFull && is_oversized {
            found.push(snapshot);
            continue;
        }
        let is_daily = days.len() < keep.daily.into() && days.insert(snapshot.unix_ms / DAY_MS);
        let is_monthly =
            months.len() < 3 * usize::from(keep.monthly) && months.insert(snapshot.unix_ms / PERIOD_MS);
        let is_recent = place == 0 || now_unix_ms.saturating_sub(snapshot.unix_ms) <= keep.within_ms.into();
        let is_guarded = proven == Some(snapshot) || (obstacle == Obstacle::ProofFails && !is_later);
        if !(is_daily || is_monthly || is_recent || is_guarded) {
            found.push(snapshot);
        }
    }
    found
}

/// All that a full disk may cost: every snapshot but the newest and the last proven one.
#[must_use]
pub fn spare(snapshots: &[Snapshot], proven_unix_ms: Option<u64>, now_unix_ms: u64) -> Vec<&Snapshot> {
    let Some(newest) = newest(snapshots, now_unix_ms) else { return Vec::new() };
    // A server that proves nothing cannot tell whether its newest is good. So the last one of the usual size stays too.
    let largest = snapshots.iter().map(|snapshot| snapshot.bytes).max().unwrap_or_default();
    let proven = snapshots.iter().find(|snapshot| Some(snapshot.unix_ms) == proven_unix_ms);
    let good = proven.or_else(|| snapshots.iter().rfind(|snapshot| snapshot.bytes >= largest / 2));
    snapshots.iter().filter(|snapshot| *snapshot != newest && Some(*snapshot) != good).collect()
}

/// Every second one, so that the others still reach far back.
#[must_use]
pub fn spare_first<'a>(spare: &[&'a Snapshot]) -> Vec<&'a Snapshot> {
    spare.iter().rev().step_by(2).copied().collect()
}

/// Whether a dump that has come so far is at most twice as large as the last one.
#[must_use]
pub fn is_usual_size(snapshots: &[Snapshot], bytes: u64) -> bool {
    snapshots.last().is_some_and(|last| bytes / 2 <= last.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;

    const HOUR_MS: u64 = 3_600_000;
    const KEEP: Keep = Keep { within_ms: 86_400_000, daily: 3, monthly: 0 };

    #[test]
    fn a_proof_that_fails_for_months_leaves_few_snapshots_and_all_from_before() {
        let left = left(&hourly(2_400), Some(30), Obstacle::ProofFails, 2_400);
        assert!(left.starts_with(&Vec::from_iter(0..=30)) && left.len() <= 31 + 25 + 3, "{left:?}");
    }

    #[test]
    fn a_full_disk_gets_room_as_time_passes_but_keeps_the_proven_and_the_newest() {
        assert_eq!(left(&hourly(240), Some(30), Obstacle::DiskFull, 999), [30, 191, 215, 239]);
    }

    #[test]
    fn a_dump_that_has_filled_the_disk_goes_unless_it_was_proven() {
        let mut snapshots = hourly(3);
        snapshots[2].bytes = 9_000;
        assert_eq!(left(&snapshots, Some(1), Obstacle::DiskFull, 3), [0, 1]);
        assert_eq!(left(&snapshots, Some(2), Obstacle::DiskFull, 3), [0, 1, 2]);
        assert_eq!(left(&snapshots, Some(1), Obstacle::ProofFails, 3), [0, 1, 2]);
    }

    #[test]
    fn a_server_that_proves_nothing_removes_such_a_dump_too() {
        let mut snapshots = hourly(3);
        snapshots[2].bytes = 9_000;
        assert_eq!(left(&snapshots, None, Obstacle::DiskFull, 3), [0, 1]);
    }

    #[test]
    fn a_disk_that_stays_full_costs_all_but_the_newest_and_the_proven_snapshot() {
        assert_eq!(left_at_last(hourly(300), Some(270 * HOUR_MS)), [270, 299]);
    }

    #[test]
    fn without_a_proof_the_last_snapshot_before_a_deletion_stays() {
        let mut snapshots = hourly(9);
        snapshots[7].bytes = 3;
        snapshots[8].bytes = 3;
        assert_eq!(left_at_last(snapshots, None), [6, 8]);
    }

    /// The hours of those that a full disk leaves.
    fn left_at_last(mut snapshots: Vec<Snapshot>, proven_unix_ms: Option<u64>) -> Vec<u64> {
        loop {
            let going = spare_first(&spare(&snapshots, proven_unix_ms, u64::MAX));
            let going = Vec::from_iter(going.iter().map(|snapshot| snapshot.unix_ms));
            if going.is_empty() {
                return snapshots.iter().map(|snapshot| snapshot.unix_ms / HOUR_MS).collect();
            }
            snapshots.retain(|snapshot| !going.contains(&snapshot.unix_ms));
        }
    }

    fn hourly(hours: u64) -> Vec<Snapshot> {
        (0..hours)
            .map(|hour| Snapshot {
                id: String::new(),
                unix_ms: hour * HOUR_MS,
                bytes: 100,
                from: String::new(),
            })
            .collect()
    }

    /// All times are hours.
    fn left(snapshots: &[Snapshot], proven: Option<u64>, obstacle: Obstacle, now: u64) -> Vec<u64> {
        let gone = expendable(snapshots, KEEP, proven.map(|hour| hour * HOUR_MS), obstacle, now * HOUR_MS);
        snapshots
            .iter()
            .filter(|snapshot| !gone.contains(snapshot))
            .map(|snapshot| snapshot.unix_ms / HOUR_MS)
            .collect()
    }
}
