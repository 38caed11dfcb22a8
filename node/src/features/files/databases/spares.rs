//! The files of earlier snapshots. A new snapshot is made in one of them, by writing only what differs.
//!
//! **Invariant.** A file is used again only if nobody reads it: no peer or history through its `Arc`, no operator under another
//! name, and no backup with its shared lock.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use super::database::{Beside, Database};
use super::snapshot::Snapshot;
use crate::base::disk::ensure_room;

/// A new spare goes to the disk in such pieces, so that the application's syncs never wait for much.
const PIECE_BYTES: usize = 8 << 20;

#[derive(Default)]
pub(super) struct Spares {
    /// One is for the next snapshot, and one for the time in which a reader has that.
    kept: [Option<Arc<Snapshot>>; 2],
    /// Makes the second one before it is needed, because that takes seconds for a large database.
    maker: Option<JoinHandle<io::Result<Snapshot>>>,
    has_begun_second: bool,
}

impl Spares {
    /// Deletes those of an earlier run, whose content is not known.
    pub(super) fn clear(&mut self, database: &Database) {
        (0..self.kept.len()).for_each(|slot| self.delete(database, slot));
        let _ = database.tree.unlink(&database.beside(Beside::NewSpare));
    }

    /// Makes room for a whole copy.
    pub(super) fn delete_one(&mut self, database: &Database) {
        self.wait(database);
        if let Some(slot) = self.kept.iter().position(Option::is_some) {
            self.delete(database, slot);
        }
    }

    /// Keeps the file that is about to lose the name `which`, if there is a use for it.
    pub(super) fn keep(&mut self, database: &Database, which: Beside, snapshot: Arc<Snapshot>) {
        let empty = self.kept.iter().position(Option::is_none);
        let slot = empty.or_else(|| self.kept.iter().position(|spare| !spare.as_ref().is_some_and(is_free)));
        if let Some((slot, spare)) = slot.and_then(|slot| Some((slot, self.kept.get_mut(slot)?))) {
            let names = [which, Beside::Spare(slot)].map(|name| database.beside(name));
            *spare = database.tree.link_for_now(&names[0], &names[1]).ok().map(|()| snapshot);
        }
    }

    /// A file with the name `which`: a spare, or an empty one. If later ones will resemble `model`, it begins the second spare.
    pub(super) fn take(
        &mut self,
        database: &Database,
        which: Beside,
        model: Option<&Snapshot>,
    ) -> io::Result<Snapshot> {
        if !self.kept.iter().flatten().any(is_free)
            || self.maker.as_ref().is_some_and(JoinHandle::is_finished)
        {
            self.wait(database);
        }
        if let Some(model) = model.filter(|_| !self.has_begun_second) {
            // Without it, the spare is made when it is needed.
            (self.maker, self.has_begun_second) = (begin(database, model).ok(), true);
        }
        let name = database.beside(which);
        for (slot, spare) in self.kept.iter_mut().enumerate() {
            if let Some(free) = spare.take_if(|spare| is_free(spare)).and_then(Arc::into_inner)
                && database.tree.rename_for_now(&database.beside(Beside::Spare(slot)), &name).is_ok()
            {
                return Ok(free);
            }
        }
        Snapshot::of(database.tree.create(&name)?)
    }

    /// Waits for the spare that is being made, and keeps it.
    pub(super) fn wait(&mut self, database: &Database) {
        let Some(maker) = self.maker.take() else { return };
        if let Ok(Ok(spare)) = maker.join() {
            self.keep(database, Beside::NewSpare, spare.into());
        }
        let _ = database.tree.unlink(&database.beside(Beside::NewSpare));
    }

    fn delete(&mut self, database: &Database, slot: usize) {
        self.kept.get_mut(slot).map(Option::take);
        let _ = database.tree.unlink(&database.beside(Beside::Spare(slot)));
    }
}

/// Whether neither an operator nor a backup has the file.
pub(super) fn is_unread(snapshot: &Snapshot) -> bool {
    let file = &snapshot.file;
    file.metadata().is_ok_and(|file| file.nlink() == 1) && file.try_lock().is_ok() && file.unlock().is_ok()
}

fn is_free(spare: &Arc<Snapshot>) -> bool {
    Arc::strong_count(spare) == 1 && is_unread(spare)
}

/// The model's file may be used again meanwhile. That does no harm: a spare may have any content, as long as its hashes are those of that.
fn begin(database: &Database, model: &Snapshot) -> io::Result<JoinHandle<io::Result<Snapshot>>> {
    // The first spare, which is made at the same time, needs as much.
    ensure_room(&model.file, model.bytes.saturating_mul(2))?;
    let (from, to) = (model.file.try_clone()?, database.tree.create(&database.beside(Beside::NewSpare))?);
    thread::Builder::new().name("stead-spare".into()).spawn(move || copy(&from, to))
}

fn copy(from: &File, to: File) -> io::Result<Snapshot> {
    let mut offset = 0;
    while rustix::fs::copy_file_range(from, Some(&mut offset), &to, None, PIECE_BYTES)? > 0 {
        to.sync_data()?;
    }
    Snapshot::of(to)
}
