//! Gives up old snapshots before the disk is full. The site may share it, and a new backup matters more than an old one.
//!
//! **Invariant.** The newest snapshot, the last proven one, and the newest base with its log stay. None goes unless that can free a useful amount.

use stead_proto::features::backup::{
    BackupStep, Ledger, Obstacle, Snapshot, is_usual_size, spare, spare_first,
};

use super::{Job, SCRATCH};
use crate::base::{clock, disk};
use crate::features::backup::error::Error;
use crate::features::backup::scratch;

/// For less, no snapshot is given up.
const GAIN_BYTES_MIN: u64 = 16 << 20;

impl Job {
    pub(super) fn is_disk_tight(&self) -> bool {
        disk::is_tight(&self.repository.directory)
    }

    pub(super) async fn make_room(&self, ledger: &mut Ledger) -> Result<(), Error> {
        self.repository.make_directories()?;
        scratch::remove(&self.repository.directory.join(SCRATCH)).await?;
        self.watched(BackupStep::Pruning, self.thin(Obstacle::DiskFull, ledger)).await?;
        while self.is_disk_tight() {
            if !self.watched(BackupStep::Pruning, self.give_up_some(ledger)).await? {
                break;
            }
        }
        Ok(())
    }

    /// Follows a dump that was stopped for lack of room. A source that sends without end must not cost the old snapshots.
    pub(super) async fn make_room_for_dump(
        &self,
        dumped_bytes: u64,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        let before = self.book.borrow().snapshots.len();
        self.make_room(ledger).await?;
        let is_usual = is_usual_size(&self.book.borrow().snapshots, dumped_bytes);
        if is_usual && self.book.borrow().snapshots.len() == before {
            self.watched(BackupStep::Pruning, self.give_up_some(ledger)).await?;
        }
        Ok(())
    }

    /// Returns whether any snapshot has gone.
    async fn give_up_some(&self, ledger: &mut Ledger) -> Result<bool, Error> {
        let (snapshots, archive) = {
            let book = self.book.borrow();
            (book.snapshots.clone(), book.archive.clone())
        };
        let spare = spare(&snapshots, ledger.proven_unix_ms, clock::unix_ms());
        if spare.is_empty() && archive.spare().is_empty() {
            return Ok(false);
        }
        let staying = snapshots.iter().filter(|snapshot| !spare.contains(snapshot));
        let mut staying = ids_of(staying);
        staying.extend(archive.0.iter().skip(archive.spare().len()).map(|piece| piece.id.clone()));
        staying.extend(self.set_aside_ids());
        if self.repository.bytes_beyond(&staying).await? < GAIN_BYTES_MIN {
            return Ok(false);
        }
        let mut ids = ids_of(spare_first(&spare).into_iter());
        ids.extend(archive.spare_first().iter().map(|piece| piece.id.clone()));
        tracing::warn!(backup = %self.name, snapshots = ids.len(), "gave up old snapshots, because the disk is nearly full");
        self.repository.tidy(&ids).await?;
        self.list(ledger).await?;
        Ok(true)
    }
}

fn ids_of<'a>(snapshots: impl Iterator<Item = &'a Snapshot>) -> Vec<String> {
    snapshots.map(|snapshot| snapshot.id.clone()).collect()
}
