//! The part of a run that fetches a dump, from the first source that has current data.

use stead_proto::features::backup::{AGE_TOLERATED, BackupStep, Fetch, Ledger, Snapshot, date_of, newest};
use stead_proto::features::files::standstill::Age;
use stead_proto::id::NodeId;

use super::{Job, SCRATCH};
use crate::base::clock;
use crate::features::backup::error::Error;
use crate::features::backup::scratch;
use crate::features::backup::transfer::Dump;

/// So that the errors of two servers fit into one report.
const SOURCE_ERROR_BYTES_MAX: usize = 130;

impl Job {
    /// If no source has current data, the least outdated one is taken. The error names each source that was asked.
    pub(super) async fn dump(&self, ledger: &mut Ledger) -> Result<Snapshot, Error> {
        self.repository.make_directories()?;
        scratch::remove(&self.repository.directory.join(SCRATCH)).await?;
        let mut errors = Vec::new();
        let mut outdated = Vec::new();
        for source in self.sources(ledger).await {
            match self.dump_from(source, AGE_TOLERATED, ledger).await {
                Ok(snapshot) => return Ok(snapshot),
                Err(Error::Outdated { age, .. }) => outdated.push((age, source)),
                Err(
                    error @ (Error::Source { .. }
                    | Error::SourceLost(_)
                    | Error::TooSlow(_)
                    | Error::DiskFull(_)),
                ) => {
                    errors.push(error);
                }
                // No other source would mend a fault of this server.
                Err(error) => return Err(error),
            }
        }
        if let Some((_, source)) = outdated.into_iter().min() {
            match self.dump_from(source, Age::PartlyOld, ledger).await {
                Ok(snapshot) => return Ok(snapshot),
                Err(error) => errors.push(error),
            }
        }
        Err(joined(errors))
    }

    /// A server that is lost is left out, and one that is suspected comes last.
    pub(super) async fn sources(&self, ledger: &Ledger) -> Vec<NodeId> {
        let state = self.context.state();
        let suspect = ledger.suspect(&self.book.borrow().snapshots, ledger.run_unix_ms).map(String::from);
        let all = state.backup_sources(&self.name, self.context.me);
        let mut sources = Vec::new();
        for source in &all {
            if self.shared.source.is_reporting(*source).await {
                sources.push(*source);
            }
        }
        if sources.is_empty() {
            sources = all;
        }
        sources.sort_by_key(|source| Some(state.name_of(*source)) == suspect);
        sources
    }

    pub(super) async fn open(&self, source: NodeId, fetch: Fetch) -> Result<Dump, Error> {
        if source == self.context.me {
            return self.shared.source.dump(&self.name, fetch).await;
        }
        Ok(Dump::remote(self.shared.call.clone(), source, &self.name, fetch))
    }

    /// A mirror whose dump breaks off is asked once more at once, because its next pin saves more.
    async fn dump_from(&self, source: NodeId, age_max: Age, ledger: &mut Ledger) -> Result<Snapshot, Error> {
        let site = &self.context.state().site;
        let is_mirror = site.files.get(&self.spec.of).is_some_and(|spec| spec.mirror().is_some());
        match Box::pin(self.try_dump(source, age_max, ledger)).await {
            Err(Error::Source { has_begun: true, .. }) if is_mirror => {
                Box::pin(self.try_dump(source, age_max, ledger)).await
            }
            result => result,
        }
    }

    async fn try_dump(&self, source: NodeId, age_max: Age, ledger: &mut Ledger) -> Result<Snapshot, Error> {
        self.watched(BackupStep::Dumping, self.repository.prepare()).await?;
        self.watched(BackupStep::Dumping, self.list(ledger)).await?;
        let storing = Box::pin(self.shared.source.while_reporting(source, self.store(source, age_max)));
        let error = match self.watched(BackupStep::Dumping, self.with_room(storing)).await {
            Ok(unix_ms) => {
                self.watched(BackupStep::Dumping, self.list(ledger)).await?;
                let made = self.book.borrow().snapshots.iter().rfind(|made| made.unix_ms == unix_ms).cloned();
                return made.ok_or_else(|| Error::Refused("the new snapshot is missing".into()));
            }
            Err(error) => error,
        };
        // The cause of the failure matters more than whether these work.
        let dumped_bytes = self.book.borrow().step_bytes;
        if matches!(error, Error::DiskFull(_)) {
            let _ = Box::pin(self.make_room_for_dump(dumped_bytes, ledger)).await;
        } else if dumped_bytes > 0 {
            let _ = self.watched(BackupStep::Pruning, self.tidy(ledger)).await;
        }
        Err(error)
    }

    /// Returns the time of the snapshot.
    async fn store(&self, source: NodeId, age_max: Age) -> Result<u64, Error> {
        let from = self.context.state().name_of(source);
        let blame = |error: Error| Error::Source {
            from: from.clone(),
            why: error.to_string(),
            has_begun: self.book.borrow().step_bytes > 0,
        };
        let asked_unix_ms = clock::unix_ms();
        let mut dump = self.open(source, Fetch::Dump).await.map_err(blame)?;
        let mut next = dump.read().await.map_err(blame)?;

        let age = dump.age();
        let date = date_of(age, asked_unix_ms, newest(&self.book.borrow().snapshots, asked_unix_ms));
        let Some(unix_ms) = date.filter(|_| age <= age_max) else {
            return Err(Error::Outdated { from: from.clone(), age });
        };
        let mut writer = self.repository.write()?;
        while let Some(chunk) = next {
            writer.write(&chunk).await?;
            self.count(&chunk);
            next = dump.read().await.map_err(blame)?;
        }
        let bytes = self.book.borrow().step_bytes;
        self.repository.complete(writer, unix_ms, bytes, &from).await?;
        Ok(unix_ms)
    }
}

fn joined(mut errors: Vec<Error>) -> Error {
    errors.dedup_by_key(|error| error.to_string());
    if errors.len() <= 1 {
        return errors
            .pop()
            .unwrap_or_else(|| Error::Refused("no server has a current copy of the data".into()));
    }
    let shortened = |error: &Error| {
        let mut text = error.to_string();
        text.truncate(text.floor_char_boundary(SOURCE_ERROR_BYTES_MAX));
        text
    };
    Error::Refused(Vec::from_iter(errors.iter().map(shortened)).join("; "))
}
