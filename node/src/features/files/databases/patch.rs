//! The pages in which one state of a SQLite database differs from an earlier one.

use std::collections::BTreeMap;

use crate::features::files::SQLITE_MAGIC;
use crate::features::files::tree::length;

/// More changes than this are copied with the whole database. A patch is in memory.
const PATCH_BYTES_MAX: u64 = 32 << 20;
pub(super) const PAGE_BYTES_MIN: u64 = 512;
/// A row takes at least so much of its page.
const ROW_BYTES_MIN: u64 = 6;
/// That of the file, at the start of the first page. All offsets are from SQLite, "Database File Format".
pub(super) const HEADER_BYTES: usize = 100;
const PAGE_SIZE_AT: usize = 16;
/// The versions in the header if the database has a write-ahead log.
pub(super) const HAS_LOG: (usize, [u8; 2]) = (18, [2, 2]);
/// The count of pages is valid only if the two counts of changes are equal.
pub(super) const PAGE_COUNT_AT: usize = 28;
const CHANGE_COUNTS_AT: [usize; 2] = [24, 92];
const FREE_PAGES_AT: usize = 36;
/// The first byte of a leaf of a table, and of an index or a table without rowid.
const LEAVES: [u8; 2] = [13, 10];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Patch {
    /// The length of the database afterwards.
    pub(super) bytes: u64,
    /// Whole pages. The first of the file has the number 0, unlike in SQLite.
    pub(super) pages: BTreeMap<u32, Vec<u8>>,
}

impl Patch {
    /// Adds the changes that came next.
    pub(super) fn extend(&mut self, later: Self) {
        let bytes = later.bytes;
        if !later.pages.is_empty() {
            self.bytes = bytes;
            self.pages.extend(later.pages);
            while let Some(last) = self.pages.last_entry()
                && u64::from(*last.key()) * length(last.get()) >= bytes
            {
                last.remove();
            }
        }
    }

    pub(super) fn is_too_large(&self) -> bool {
        let page_bytes = self.pages.values().next().map_or(0, |page| length(page));
        page_bytes.saturating_mul(self.pages.len().try_into().unwrap_or(u64::MAX)) > PATCH_BYTES_MAX
    }

    /// An estimate from above of the rows that it removes from a database of so many `bytes`. `read` gives a page of that,
    /// or nothing beyond its end.
    pub(super) fn rows_at_risk(&self, bytes: u64, read: impl Fn(u32) -> Vec<u8>) -> u64 {
        let (mut rows, mut freed_bytes) = (0, bytes.saturating_sub(self.bytes));
        for (number, page) in &self.pages {
            let old = read(*number);
            if *number == 0 {
                // The pages of a table that is dropped or emptied need not be written.
                let free = |page| u64::from(u32::from_be_bytes(field(page, FREE_PAGES_AT)));
                freed_bytes += free(page).saturating_sub(free(&old)) * length(page);
            } else {
                rows += rows_of(&old).saturating_sub(rows_of(page));
            }
        }
        rows + freed_bytes / ROW_BYTES_MIN
    }
}

/// `None` unless this is the start of a SQLite database.
pub(super) fn page_bytes(header: &[u8]) -> Option<u64> {
    page_size(u16::from_be_bytes(field(header, PAGE_SIZE_AT))).filter(|_| header.starts_with(SQLITE_MAGIC))
}

pub(super) fn has_log(header: &[u8]) -> bool {
    field(header, HAS_LOG.0) == HAS_LOG.1
}

/// The length of the database, if its header has that.
pub(super) fn stated_bytes(header: &[u8]) -> Option<u64> {
    let [changes, valid_for] = CHANGE_COUNTS_AT.map(|at| field::<4>(header, at));
    let pages = u64::from(u32::from_be_bytes(field(header, PAGE_COUNT_AT)));
    (pages > 0 && changes == valid_for).then_some(pages * page_bytes(header)?)
}

/// SQLite writes the largest size as 1.
pub(super) fn page_size(stored: u16) -> Option<u64> {
    let bytes = if stored == 1 { 1 << 16 } else { u64::from(stored) };
    (bytes.is_power_of_two() && bytes >= PAGE_BYTES_MIN).then_some(bytes)
}

/// Zeros if `data` is too short.
pub(super) fn field<const BYTES: usize>(data: &[u8], at: usize) -> [u8; BYTES] {
    data.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; BYTES])
}

fn rows_of(page: &[u8]) -> u64 {
    let is_leaf = page.first().is_some_and(|kind| LEAVES.contains(kind));
    if is_leaf { u16::from_be_bytes(field(page, 3)).into() } else { 0 }
}
