//! Which changes look like a mistake, and an operator's decisions about them.
//!
//! **Invariant.** A server *holds* such a change: it neither passes it on nor undoes it until an operator decides. That is only a
//! guess, so it moves no healthy site. Rows and files that come and go, as those of a queue do, are passed on.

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
pub(super) const LOST_MIN: u64 = 10;
/// So many lost files are a mass deletion in a directory of any size.
const FILES_LOST_MAX: u64 = 1_000;
/// Ten changes that each remove one row in so many leave over two thirds.
const HARMLESS_SHARE: u64 = 32;
/// Rows and files that were there for less than this time may be those of a queue or a cache.
const LASTING_AFTER_MS: u64 = 86_400_000;
/// A table that loses one row in so many between two counts is being worked off.
const WORKED_OFF_SHARE: u64 = 10;
/// So is a directory that loses further new files in so many scans.
const WORKED_OFF_SCANS: u32 = 3;
/// The loss of new files alone is held for this long at most.
const NEW_FILES_HELD_MS: u64 = 600_000;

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

/// Whether files come and go in a directory, as in a queue or a cache.
#[derive(Clone, Copy, Debug, Default)]
pub struct Turnover {
    /// Of the present losses: since when they are there, and in how many scans they have grown.
    losses: Option<(u64, u32)>,
    is_usual_until_unix_ms: u64,
}

impl Turnover {
    /// For a scan that has lost few [lasting](is_lasting) files. `losses` is what it would do if the new ones were lasting too.
    pub fn judge(&mut self, losses: Losses, has_grown: bool, unix_ms: u64) -> Losses {
        if losses == Losses::PassOn {
            self.losses = None;
            return losses;
        }
        let (since_unix_ms, scans) = self.losses.get_or_insert((unix_ms, 0));
        *scans = scans.saturating_add(has_grown.into());
        let is_worked_off =
            *scans >= WORKED_OFF_SCANS || unix_ms.abs_diff(*since_unix_ms) >= NEW_FILES_HELD_MS;
        if is_worked_off || unix_ms < self.is_usual_until_unix_ms {
            self.is_usual_until_unix_ms = unix_ms.saturating_add(2 * LASTING_AFTER_MS);
            return Losses::PassOn;
        }
        if has_grown { Losses::Wait } else { losses }
    }
}

/// Whether a file has stayed for long. Those that were there when the directory was first shared count as that.
#[must_use]
pub const fn is_lasting(modified_unix_ms: u64, shared_unix_ms: u64, now_unix_ms: u64) -> bool {
    modified_unix_ms <= shared_unix_ms || now_unix_ms.saturating_sub(modified_unix_ms) >= LASTING_AFTER_MS
}

/// What is in a SQLite database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// By table.
    pub rows: BTreeMap<String, u64>,
    pub is_damaged: bool,
    /// Whether tables are missing from `rows`, because only the application can read them.
    pub is_partial: bool,
}

/// How many rows of each table have stayed for a day or two, or since the first count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastingRows {
    last: BTreeMap<String, u64>,
    /// The lowest counts since `day_begun_unix_ms`, and those of the day before.
    today: BTreeMap<String, u64>,
    yesterday: BTreeMap<String, u64>,
    day_begun_unix_ms: u64,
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

impl LastingRows {
    /// Takes note of a state that is no mistake. Returns whether a lowest count has changed.
    pub fn add(&mut self, contents: &Contents, unix_ms: u64) -> bool {
        if unix_ms.abs_diff(self.day_begun_unix_ms) >= LASTING_AFTER_MS {
            self.yesterday = core::mem::take(&mut self.today);
            self.day_begun_unix_ms = unix_ms;
        }
        let is_first = self.last.is_empty();
        let mut today = BTreeMap::new();
        for (table, &rows) in &contents.rows {
            let is_lasting = match self.last.get(table) {
                Some(&last) => last.saturating_sub(rows) < last.div_ceil(WORKED_OFF_SHARE).max(1),
                None => is_first,
            };
            let lowest = self.today.get(table).map_or(rows, |lowest| rows.min(*lowest));
            today.insert(table.clone(), if is_lasting { lowest } else { 0 });
        }
        let has_changed = self.today != today;
        self.today = today;
        self.last.clone_from(&contents.rows);
        has_changed
    }

    fn of(&self, table: &str) -> u64 {
        let lowest = |day: &BTreeMap<String, u64>| day.get(table).copied().unwrap_or(u64::MAX);
        lowest(&self.today).min(lowest(&self.yesterday))
    }
}

impl Contents {
    /// Whether this looks like a mistake after `before`. One table that is cleaned up, such as that of sessions, does not.
    #[must_use]
    pub fn is_suspect(&self, before: &Self, file: FileIdentity, lasting: &LastingRows) -> bool {
        let mut expected = Self::default();
        for (table, &rows) in &before.rows {
            let is_there = self.rows.contains_key(table);
            // A queue drops no table, and stays in its file.
            let rows =
                if is_there && file == FileIdentity::Same { rows.min(lasting.of(table)) } else { rows };
            if rows > 0 && (is_there || !self.is_partial) {
                expected.rows.insert(table.clone(), rows);
            }
        }
        let pairs = || expected.rows.iter().map(|(table, rows)| (*rows, self.rows_of(table)));
        let halved = pairs().filter(|(before, now)| *now < before.div_ceil(2)).count();
        (self.is_damaged && !before.is_damaged)
            || (file == FileIdentity::Replaced && pairs().any(|(before, now)| now < before))
            || (self.is_much_smaller(&expected) && 2 * halved > pairs().count())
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
    fn new_files_are_held_only_if_they_vanish_at_once_and_only_the_first_time() {
        let results = |scans: &[(bool, u64)]| {
            let mut turnover = Turnover::default();
            let judge = |(has_grown, s): &(bool, u64)| turnover.judge(Losses::Hold, *has_grown, s * 1_000);
            alloc::vec::Vec::from_iter(scans.iter().map(judge))
        };
        let [pass, wait, hold] = [Losses::PassOn, Losses::Wait, Losses::Hold];
        assert_eq!(results(&[(true, 0), (true, 2), (true, 5), (false, 7)]), [wait, wait, pass, pass]);
        assert_eq!(results(&[(true, 0), (false, 2), (false, 600), (true, 80_000)]), [wait, hold, pass, pass]);
    }

    #[test]
    fn a_recreated_or_older_database_is_suspect_and_a_cleanup_is_not() {
        let of = |notes, sessions| Contents {
            rows: [("notes".into(), notes), ("users".into(), notes / 100), ("sessions".into(), sessions)]
                .into(),
            ..Contents::default()
        };
        let lasting = LastingRows::default();
        let (before, damaged) = (of(3_557, 90_000), Contents { is_damaged: true, ..of(3_557, 90_000) });
        for (now, file, is_suspect) in [
            (of(35, 1), FileIdentity::Same, true),
            (of(3_500, 90_000), FileIdentity::Replaced, true),
            (damaged.clone(), FileIdentity::Same, true),
            (of(3_500, 90_000), FileIdentity::Same, false),
            (of(3_557, 0), FileIdentity::Same, false),
            (of(3_560, 90_000), FileIdentity::Replaced, false),
        ] {
            assert_eq!(now.is_suspect(&before, file, &lasting), is_suspect, "{now:?} {file:?}");
        }
        assert!(!damaged.is_suspect(&damaged, FileIdentity::Same, &lasting), "an operator has accepted that");
    }

    /// Whether one table is held at any of these counts, which are so many hours apart.
    fn is_held(counts: &[u64], hours: u64) -> bool {
        let (mut lasting, mut before) = (LastingRows::default(), Contents::default());
        for (number, rows) in (0..).zip(counts) {
            let now = Contents { rows: [("tasks".into(), *rows)].into(), ..Contents::default() };
            if now.is_suspect(&before, FileIdentity::Same, &lasting) {
                return true;
            }
            lasting.add(&now, LASTING_AFTER_MS + number * hours * 3_600_000);
            before = now;
        }
        false
    }

    #[test]
    fn a_queue_that_runs_empty_is_no_mistake() {
        assert!(!is_held(&[0, 200, 0, 5_000, 3], 0), "bursts");
        assert!(!is_held(&[200, 150, 100, 40, 0], 0), "it is full at the first count");
        assert!(!is_held(&[0, 100, 200, 300, 0, 100, 200, 300, 0, 100, 200, 300, 0], 6), "once a day");
    }

    #[test]
    fn the_loss_of_rows_that_have_stayed_is_a_mistake() {
        assert!(is_held(&[200, 199, 230, 0], 0), "they were there at the first count");
        assert!(is_held(&[0, 100, 200, 300, 0], 24), "they have come since");
        assert!(is_held(&[900, 500, 500, 500, 0], 24), "a cleanup was days ago");
    }

    #[test]
    fn a_table_that_cannot_be_counted_is_not_lost() {
        let before = Contents { rows: [("notes".into(), 500)].into(), ..Contents::default() };
        for is_partial in [true, false] {
            let now = Contents { is_partial, ..Contents::default() };
            assert_eq!(now.is_suspect(&before, FileIdentity::Same, &LastingRows::default()), !is_partial);
        }
    }
}
