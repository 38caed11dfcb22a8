//! Whether a directory will outgrow what stead can copy.

use super::FilesSeen;
use crate::limits::{DAY_MS, FILES_MAX};
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// A mirror reads a changed file whole while the application pauses. For a larger database, a modest server needs too long.
pub const DATABASE_BYTES_MAX: u64 = 128 << 20;
/// The list of a mirror's blocks is bounded.
pub const MIRROR_BYTES_MAX: u64 = 500_000_000_000;
/// Of [`Growth::large_database`].
pub const PATH_BYTES_MAX: usize = 80;
/// So many percent of a limit are too close, whatever the growth has been.
const NEAR_PERCENT: u64 = 90;

/// What the holder knows of a mirror's growth.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growth {
    /// Written in the last week, on average.
    pub entries_per_day: u32,
    /// A SQLite database of more than [`DATABASE_BYTES_MAX`]. A long path is cut.
    pub large_database: Option<String>,
}

impl FilesSeen {
    /// Whether it is near the limit of entries, or would reach that in this time.
    #[must_use]
    pub fn outgrows_entries_within(&self, span_ms: u64) -> bool {
        let limit = u64::try_from(FILES_MAX).unwrap_or(u64::MAX);
        let added = u64::from(self.growth.entries_per_day).saturating_mul(span_ms.div_ceil(DAY_MS));
        let entries = u64::from(self.files);
        entries >= limit * NEAR_PERCENT / 100 || entries.saturating_add(added) >= limit
    }

    #[must_use]
    pub const fn is_near_mirror_bytes_max(&self) -> bool {
        self.bytes >= MIRROR_BYTES_MAX / 100 * NEAR_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_foreseen_by_its_nearness_and_by_the_growth() {
        let outgrows = |files, entries_per_day, days: u64| {
            let growth = Growth { entries_per_day, large_database: None };
            FilesSeen { files, growth, ..FilesSeen::default() }.outgrows_entries_within(days * DAY_MS)
        };
        assert!(outgrows(198_637, 0, 0));
        assert!(outgrows(100_000, 5_000, 21));
        assert!(!outgrows(100_000, 5_000, 7));
        assert!(!outgrows(170_000, 0, 90));
    }
}
