//! Whether this server's disks are full, for its reports and for the choice of a holder.

use crate::rules::Rule;
use crate::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct OwnDisks {
    /// The disk of a database or of the site's files. Users may find it full while the agent, as root, still has room.
    is_data_full: bool,
    is_store_full: bool,
    /// Since when one of them is full.
    full_since: Option<Instant>,
}

impl OwnDisks {
    pub(crate) fn set_data_full(&mut self, now: Instant, is_full: bool) {
        self.is_data_full = is_full;
        self.update(now);
    }

    pub(crate) fn set_store_full(&mut self, now: Instant, is_full: bool) {
        self.is_store_full = is_full;
        self.update(now);
    }

    /// Since when this server has a full disk.
    pub(crate) fn full_since(&self) -> Option<Instant> {
        self.full_since.filter(|_| Rule::FullDisk.holds())
    }

    fn update(&mut self, now: Instant) {
        let is_full = self.is_data_full || self.is_store_full;
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
    }
}
