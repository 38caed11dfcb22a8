//! The files of earlier snapshots. A new snapshot is made in one of them, by writing only what differs.
//!
//! **Invariant.** A file is used again only if nobody reads it: no peer or history through its `Arc`, no operator under another
//! name, and no backup with its shared lock.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use super::database::{Beside, Database};
use super::snapshot::Snapshot;

/// One is for the next snapshot, and one for the time in which a reader has that.
#[derive(Default)]
pub(super) struct Spares([Option<Arc<Snapshot>>; 2]);

impl Spares {
    /// Deletes those of an earlier run, whose content is not known.
    pub(super) fn clear(&mut self, database: &Database) {
        (0..self.0.len()).for_each(|slot| self.delete(database, slot));
    }

    /// Makes room for a whole copy.
    pub(super) fn delete_one(&mut self, database: &Database) {
        if let Some(slot) = self.0.iter().position(Option::is_some) {
            self.delete(database, slot);
        }
    }

    /// Keeps the file that is about to lose the name `which`, if there is a use for it.
    pub(super) fn keep(&mut self, database: &Database, which: Beside, snapshot: Arc<Snapshot>) {
        let empty = self.0.iter().position(Option::is_none);
        let slot = empty.or_else(|| self.0.iter().position(|spare| !spare.as_ref().is_some_and(is_free)));
        if let Some((slot, spare)) = slot.and_then(|slot| Some((slot, self.0.get_mut(slot)?))) {
            let names = [which, Beside::Spare(slot)].map(|name| database.beside(name));
            *spare = database.tree.link_for_now(&names[0], &names[1]).ok().map(|()| snapshot);
        }
    }

    /// A file with the name `which`: a spare, or an empty one.
    pub(super) fn take(&mut self, database: &Database, which: Beside) -> io::Result<Snapshot> {
        let name = database.beside(which);
        for (slot, spare) in self.0.iter_mut().enumerate() {
            if let Some(free) = spare.take_if(|spare| is_free(spare)).and_then(Arc::into_inner)
                && database.tree.rename_for_now(&database.beside(Beside::Spare(slot)), &name).is_ok()
            {
                return Ok(free);
            }
        }
        Snapshot::of(database.tree.create(&name)?)
    }

    fn delete(&mut self, database: &Database, slot: usize) {
        self.0.get_mut(slot).map(Option::take);
        let _ = database.tree.unlink(&database.beside(Beside::Spare(slot)));
    }
}

fn is_free(spare: &Arc<Snapshot>) -> bool {
    Arc::strong_count(spare) == 1
        && spare.file.metadata().is_ok_and(|file| file.nlink() == 1)
        && spare.file.try_lock().is_ok()
        && spare.file.unlock().is_ok()
}
