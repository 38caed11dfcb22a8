//! The blocks that have changed lately. The application may overwrite them before a standby has fetched its snapshot.
//!
//! No second copy of the directory is needed: a block that is neither here nor in its file has changed, so it is here for the next
//! snapshot.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::manifest::Hash;

const BYTES_MAX: usize = 64 << 20;
const KEPT_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Spool(Mutex<Blocks>);

#[derive(Default)]
struct Blocks {
    by_age: BTreeMap<(Instant, Hash), Vec<u8>>,
    added_at: BTreeMap<Hash, Instant>,
    bytes: usize,
}

impl Spool {
    pub(super) fn add(&self, hash: Hash, data: &[u8]) {
        let (mut blocks, now) = (self.lock(), Instant::now());
        match blocks.added_at.insert(hash, now) {
            Some(before) => drop(blocks.by_age.remove(&(before, hash))),
            None => blocks.bytes += data.len(),
        }
        blocks.by_age.insert((now, hash), data.into());
        drop(blocks);
        self.expire();
    }

    pub(super) fn get(&self, hash: Hash) -> Option<Vec<u8>> {
        let blocks = self.lock();
        blocks.by_age.get(&(*blocks.added_at.get(&hash)?, hash)).cloned()
    }

    pub(super) fn expire(&self) {
        let Blocks { by_age, added_at, bytes } = &mut *self.lock();
        while let Some(oldest) = by_age.first_entry()
            && (*bytes > BYTES_MAX || oldest.key().0.elapsed() > KEPT_FOR)
        {
            let ((_, hash), data) = oldest.remove_entry();
            *bytes -= data.len();
            added_at.remove(&hash);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Blocks> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
