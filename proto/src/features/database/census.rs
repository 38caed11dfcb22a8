//! How many rows a database has, and whether other data in its place has enough of them to be that database.

use crate::time::Span;
use alloc::{collections::BTreeMap, string::String};

/// A table counts with at most so many rows, so that no single one decides.
pub const CENSUS_ROWS_MAX: u32 = 1_000;
/// A dump may be some minutes old, or leave out a cache. An application's own first rows are far fewer.
const FULL_PERCENT_MIN: u64 = 75;

/// The number of rows, up to [`CENSUS_ROWS_MAX`], by a hash of each table's name.
pub type Census = BTreeMap<String, u32>;

/// What the last look into a newcomer has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newcomer {
    pub content: Content,
    /// For how long nothing was written to it.
    pub quiet_for: Span,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// It is a mistake, or is still being loaded.
    Lacking,
    Full,
}

/// How much of what the primary had is in a newcomer.
#[derive(Default)]
struct Share {
    found: u64,
    expected: u64,
}

impl Content {
    /// `before` is `None` if the primary's rows were never counted.
    #[must_use]
    pub fn of(newcomer: &Census, before: Option<&Census>) -> Self {
        let mut rows = Share::default();
        // An image may bring long lists of its own, such as all countries. Beside those, a young site's rows hardly count.
        let mut tables = Share::default();
        for (table, expected) in before.into_iter().flatten() {
            let found = newcomer.get(table).copied().unwrap_or(0);
            rows.add(found, *expected);
            tables.add(found, (*expected).min(1));
        }
        let has_rows = newcomer.values().any(|rows| *rows > 0);
        if has_rows && rows.is_full() && tables.is_full() { Self::Full } else { Self::Lacking }
    }
}

impl Share {
    fn add(&mut self, found: u32, expected: u32) {
        self.found += u64::from(found.min(expected));
        self.expected += u64::from(expected);
    }

    const fn is_full(&self) -> bool {
        100 * self.found >= FULL_PERCENT_MIN * self.expected
    }
}
