//! The archives of files that a server has set aside. Only that server has them, so each backup server fetches them once.
//!
//! **Invariant.** A server can make another one keep only a few of them, whatever it reports.

use super::Snapshot;
use super::thinning::OVERSIZED;
use alloc::{string::String, vec::Vec};

/// For each server. An archive has all files of the one before, unless somebody has deleted those.
const KEPT_MAX: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    pub snapshot: Snapshot,
    /// A hash of the server's notice, which changes whenever it sets more aside.
    pub notice_hash: String,
}

/// The archives that are too many, or older than every dump. Both lists have the oldest first.
#[must_use]
pub fn expired_archives<'a>(archives: &'a [SetAside], dumps: &[Snapshot]) -> Vec<&'a Snapshot> {
    let oldest_unix_ms = dumps.first().map_or(0, |dump| dump.unix_ms);
    let mut expired = Vec::new();
    for (place, SetAside { snapshot, .. }) in archives.iter().enumerate() {
        let newer = archives.iter().skip(place + 1).filter(|other| other.snapshot.from == snapshot.from);
        if newer.count() >= KEPT_MAX || snapshot.unix_ms < oldest_unix_ms {
            expired.push(snapshot);
        }
    }
    expired
}

/// The archives that a full disk costs before any dump: each that has a successor, or is far larger than the data.
#[must_use]
pub fn spare_archives<'a>(archives: &'a [SetAside], dumps: &[Snapshot]) -> Vec<&'a Snapshot> {
    let largest_dump_bytes = dumps.iter().map(|dump| dump.bytes).max().unwrap_or_default();
    let mut spare = Vec::new();
    for (place, SetAside { snapshot, .. }) in archives.iter().enumerate() {
        let has_successor = archives.iter().skip(place + 1).any(|other| other.snapshot.from == snapshot.from);
        if has_successor || snapshot.bytes / OVERSIZED > largest_dump_bytes {
            spare.push(snapshot);
        }
    }
    spare
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    fn snapshot(from: &str, unix_ms: u64) -> Snapshot {
        Snapshot { id: unix_ms.to_string(), unix_ms, bytes: 1, from: from.into() }
    }

    fn expired(archives: &[(&str, u64)], oldest_dump_unix_ms: u64) -> Vec<u64> {
        let archive = |(from, unix_ms): &(&str, u64)| SetAside {
            snapshot: snapshot(from, *unix_ms),
            notice_hash: String::new(),
        };
        let archives = Vec::from_iter(archives.iter().map(archive));
        let expired = expired_archives(&archives, &[snapshot("b", oldest_dump_unix_ms)]);
        expired.into_iter().map(|snapshot| snapshot.unix_ms).collect()
    }

    #[test]
    fn the_archives_of_one_server_displace_only_its_own() {
        assert_eq!(expired(&[("a", 1), ("b", 2), ("b", 3), ("b", 4), ("b", 5), ("b", 6)], 0), [2, 3]);
    }

    #[test]
    fn a_full_disk_leaves_the_last_archive_of_each_server_unless_that_is_oversized() {
        let archive = |from, unix_ms, bytes| SetAside {
            snapshot: Snapshot { bytes, ..snapshot(from, unix_ms) },
            notice_hash: String::new(),
        };
        let archives = [archive("a", 1, 1), archive("b", 2, 100), archive("a", 3, 4)];
        let spare = spare_archives(&archives, &[snapshot("b", 0)]);
        assert_eq!(Vec::from_iter(spare.into_iter().map(|snapshot| snapshot.unix_ms)), [1, 2]);
    }

    #[test]
    fn an_archive_goes_with_the_last_dump_from_before_it() {
        assert_eq!(expired(&[("a", 1), ("a", 5)], 5), [1]);
    }
}
