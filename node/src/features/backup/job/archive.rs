//! The part of a run that serves point-in-time recovery: it fetches the log, and each night a base.

use std::collections::BTreeSet;

use stead_proto::features::backup::{BackupStep, Fetch, Ledger, Piece, Run};
use stead_proto::features::database::Position;
use stead_proto::id::NodeId;

use super::{Job, SCRATCH};
use crate::base::clock;
use crate::features::backup::error::Error;
use crate::features::backup::recovery::{Goal, recover};
use crate::features::backup::scratch;

impl Job {
    /// If no source has the next log, a new base follows the gap.
    pub(super) async fn extend_archive(&self, run: Run, ledger: &mut Ledger) -> Result<(), Error> {
        let lineage = self.context.state().databases.get(&self.spec.of).map(|record| record.epoch_min);
        let Some(lineage) = lineage.filter(|_| self.spec.point_in_time_ms > 0) else { return Ok(()) };
        self.watched(BackupStep::Dumping, self.repository.prepare()).await?;
        self.watched(BackupStep::Dumping, self.list(ledger)).await?;
        let archive = self.book.borrow().archive.clone();
        let (sources, mut reach, mut result) = (self.sources(ledger).await, None, Ok(()));
        for source in &sources {
            if let Some(from) = archive.resume_at(lineage).filter(|_| reach.is_none()) {
                reach = self.fetch(*source, Fetch::Log(from), lineage, ledger).await.ok();
            }
        }
        let renews = run.checks && (archive.is_base_old(clock::unix_ms()) || ledger.check_failure.is_some());
        for source in sources.into_iter().filter(|_| renews || reach.is_none()) {
            let renewed = async {
                let begin = self.fetch(source, Fetch::Base, lineage, ledger).await?;
                // So the earlier base can use this log too.
                let from = reach.map_or(begin, |reach: Position| reach.min(begin));
                self.fetch(source, Fetch::Log(from), lineage, ledger).await
            };
            match renewed.await {
                Ok(_) => return Ok(()),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    /// The IDs to copy to a location. Restic skips what that has, so a failed copy leaves no gap.
    pub(super) fn recent_pieces(&self) -> Vec<String> {
        let archive = &self.book.borrow().archive;
        let pieces = archive.for_proof().into_iter().chain(archive.newest());
        Vec::from_iter(BTreeSet::from_iter(pieces.map(|piece| piece.id.clone())))
    }

    pub(super) async fn prove_archive(&self) -> Result<(), Error> {
        let (archive, state) = (self.book.borrow().archive.clone(), self.context.state());
        let (pieces, directory) = (archive.for_proof(), self.repository.directory.join(SCRATCH));
        if pieces.is_empty() || self.spec.point_in_time_ms == 0 {
            return Ok(());
        }
        let (site, of, proof) = (&state.site, &self.spec.of, &self.spec.proof);
        let restore = async {
            let goal = Goal::Proof(proof);
            let server =
                recover(&self.repository, &pieces, site, of, &directory, goal, |chunk| self.count(chunk))
                    .await?;
            scratch::judge(&server.first_line().await?, site, of, proof)
        };
        let restored = self.watched(BackupStep::Restoring, self.with_room(restore)).await;
        let restored =
            restored.map_err(|error| Error::Refused(format!("after a replay of its log, {error}")));
        restored.and(scratch::remove(&directory).await)
    }

    /// Stores a base or a log, and returns [`Piece::reach`].
    async fn fetch(
        &self,
        source: NodeId,
        fetch: Fetch,
        lineage: u64,
        ledger: &mut Ledger,
    ) -> Result<Position, Error> {
        let stored = self.receive(source, self.store_piece(source, fetch, lineage), ledger).await;
        let from = self.context.state().name_of(source);
        stored.map_err(|error| Error::Refused(format!("no base or log from {from}: {error}")))
    }

    async fn store_piece(&self, source: NodeId, fetch: Fetch, lineage: u64) -> Result<Position, Error> {
        let unix_ms = clock::unix_ms();
        let mut dump = self.open(source, fetch).await?;
        let first = dump.read().await?.unwrap_or_default();
        let line = first.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        let told = serde_json::from_slice(line).map_err(|_| Error::Refused("it sent no position".into()))?;
        let mut writer = self.repository.write_piece()?;
        let rest = first.strip_prefix(line).unwrap_or_default();
        writer.write(rest).await?;
        self.count(rest);
        self.pour(&mut dump, &mut writer).await?;
        let (begin, end) = match fetch {
            Fetch::Log(from) => (from, Some(told)),
            Fetch::Base | Fetch::Dump => (told, None),
        };
        let piece =
            Piece { id: String::new(), unix_ms, bytes: self.book.borrow().step_bytes, lineage, begin, end };
        self.repository.complete_piece(writer, &piece).await.map(|()| told)
    }
}
