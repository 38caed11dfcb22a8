//! When a database gives up the log that it keeps only for stead: for a lost copy, and for backups.
//!
//! That copy must then be made anew, and the next backup is a whole one. Both are better than a full disk on the last server.

use std::path::Path;

use crate::base::disk::total_and_free_bytes;

/// PostgreSQL's own log may grow by 1 GiB between two checkpoints.
const RESERVE_BYTES_MAX: u64 = 2 << 30;
/// The reserve of a small disk is this part of it.
const RESERVE_DIVISOR: u64 = 5;
/// Less is not worth a new copy.
pub(super) const SPARED_BYTES_MAX: u64 = 64 << 20;

pub(super) fn is_short(data: &Path) -> bool {
    total_and_free_bytes(data)
        .is_some_and(|[total, free]| free < RESERVE_BYTES_MAX.min(total / RESERVE_DIVISOR))
}
