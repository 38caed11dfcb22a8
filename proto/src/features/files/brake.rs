//! Which changes look like a mistake, and an operator's decisions about them.
//!
//! **Invariant.** A server *holds* such a change: it neither passes it on nor undoes it. The site moves to a server that
//! holds nothing, and goes on from there until an operator decides.

use super::undo::Undo;
use crate::codec::versions::MeshVersion;
use crate::id::NodeId;
use alloc::{collections::BTreeMap, string::String};
use serde::{Deserialize, Serialize};

/// An older mesh could not take the operator's decision, so it holds nothing.
pub const SINCE: MeshVersion = MeshVersion(9);
/// How long a request is carried out, and an acceptance covers further changes. A server that returns or is rebuilt later
/// must not repeat it.
pub const REQUEST_VALID_MS: u64 = 600_000;

/// Fewer lost files or rows are everyday work.
const LOST_MIN: u64 = 10;
/// So many lost files are a mass deletion in a directory of any size.
const FILES_LOST_MAX: u64 = 1_000;
/// Ten changes that each remove one row in so many leave over two thirds.
const HARMLESS_SHARE: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilesOrder {
    /// The changes on this server are intended, and replace what the others have.
    Accept(NodeId),
    /// Every server undoes what it holds.
    Reject,
    /// Bring back the state at this Unix time in milliseconds.
    Restore(u64),
    /// Every other server takes back what this one has changed in a directory.
    Undo(Undo),
}

/// An operator's last order about a directory or SQLite database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilesRequest {
    /// Its log index.
    pub index: u64,
    /// By the operator's clock.
    pub unix_ms: u64,
    pub order: FilesOrder,
}

/// What a server has done about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilesAnswer {
    /// All that it had to do, which may be nothing.
    Done,
    /// It has put so many files back.
    RestoredFiles(u32),
    /// It has put back the database of this Unix time in milliseconds.
    RestoredDatabase(u64),
    /// Its history begins only at this time.
    TooEarly(u64),
    /// By its clock, the request is too old.
    Expired,
}

impl FilesRequest {
    #[must_use]
    pub const fn is_valid(&self, now_unix_ms: u64) -> bool {
        now_unix_ms.abs_diff(self.unix_ms) < REQUEST_VALID_MS
    }
}

/// What a scan does about files that are gone, or were replaced by older ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Losses {
    /// Pass on those that the last scan has found too. The others may be the first of a mass deletion.
    PassOn,
    /// They are still growing in number, so the next scan decides.
    Wait,
    Hold,
}

impl Losses {
    /// `lost` and `lost_before` count those that this scan and the last have not passed on, out of `files`.
    #[must_use]
    pub const fn judge(lost: u64, lost_before: u64, files: u64, is_held: bool) -> Self {
        if lost < LOST_MIN {
            Self::PassOn
        } else if is_held || lost >= FILES_LOST_MAX || lost >= files / 4 {
            Self::Hold
        } else if lost >= lost_before.saturating_add(LOST_MIN) {
            Self::Wait
        } else {
            Self::PassOn
        }
    }
}

/// What is in a SQLite database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// By table.
    pub rows: BTreeMap<String, u64>,
    pub is_damaged: bool,
}

/// Whether the application's database is still the file of the last snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileIdentity {
    Same,
    Replaced,
}

/// Whether a change that removes at most `rows_at_risk` out of at least `rows_min` may be passed on at once, without counting rows.
#[must_use]
pub const fn is_harmless(rows_at_risk: u64, rows_min: u64) -> bool {
    rows_at_risk <= rows_min / HARMLESS_SHARE
}

impl Contents {
    /// Whether this looks like a mistake after `before`. One table that is cleaned up, such as that of sessions, does not.
    #[must_use]
    pub fn is_suspect(&self, before: &Self, file: FileIdentity) -> bool {
        let pairs = || {
            before
                .rows
                .iter()
                .filter(|(_, rows)| **rows > 0)
                .map(|(table, rows)| (*rows, self.rows_of(table)))
        };
        let halved = pairs().filter(|(before, now)| *now < before.div_ceil(2)).count();
        (self.is_damaged && !before.is_damaged)
            || (file == FileIdentity::Replaced && pairs().any(|(before, now)| now < before))
            || (self.is_much_smaller(before) && 2 * halved > pairs().count())
    }

    /// Whether more than half of the rows are gone.
    #[must_use]
    pub fn is_much_smaller(&self, before: &Self) -> bool {
        let [now, before] = [self, before].map(Self::all_rows);
        before.saturating_sub(now) >= LOST_MIN.max(now.saturating_add(1))
    }

    #[must_use]
    pub fn all_rows(&self) -> u64 {
        self.rows.values().fold(0, |sum, rows| sum.saturating_add(*rows))
    }

    fn rows_of(&self, table: &str) -> u64 {
        self.rows.get(table).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mass_deletion_is_held_even_if_a_scan_sees_only_its_beginning() {
        for (lost, before, files, expected) in [
            (9, 0, 9, Losses::PassOn),
            (122, 0, 122, Losses::Hold),
            (1_000, 0, 200_000, Losses::Hold),
            (50, 0, 5_000, Losses::Wait),
            (55, 50, 5_000, Losses::PassOn),
            (1_300, 50, 5_000, Losses::Hold),
        ] {
            assert_eq!(Losses::judge(lost, before, files, false), expected, "{lost} {before} {files}");
        }
        assert_eq!(Losses::judge(122, 122, 5_000, true), Losses::Hold, "new files end no hold");
    }

    #[test]
    fn a_recreated_or_older_database_is_suspect_and_a_cleanup_is_not() {
        let of = |notes, sessions| Contents {
            rows: [("notes".into(), notes), ("users".into(), notes / 100), ("sessions".into(), sessions)]
                .into(),
            is_damaged: false,
        };
        let (before, damaged) = (of(3_557, 90_000), Contents { is_damaged: true, ..of(3_557, 90_000) });
        for (now, file, is_suspect) in [
            (of(35, 1), FileIdentity::Same, true),
            (of(3_500, 90_000), FileIdentity::Replaced, true),
            (damaged.clone(), FileIdentity::Same, true),
            (of(3_500, 90_000), FileIdentity::Same, false),
            (of(3_557, 0), FileIdentity::Same, false),
            (of(3_560, 90_000), FileIdentity::Replaced, false),
        ] {
            assert_eq!(now.is_suspect(&before, file), is_suspect, "{now:?} {file:?}");
        }
        assert!(!damaged.is_suspect(&damaged, FileIdentity::Same), "an operator has accepted that");
    }
}
