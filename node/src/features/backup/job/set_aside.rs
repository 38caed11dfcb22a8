//! The part of a run that fetches the files which a server has set aside.
//!
//! **Invariant.** Its failure is reported, but stops no other part of a run. The files are still on their server, and the next run tries again.

use stead_proto::features::backup::{BackupStep, Ledger, SetAside, Snapshot, expired_archives};
use stead_proto::id::NodeId;

use super::Job;
use crate::base::clock;
use crate::features::backup::error::Error;
use crate::features::backup::transfer::{Dump, Part};

const NOTICE_HASH_DIGITS: usize = 16;

impl Job {
    pub(super) async fn keep_set_aside(&self, ledger: &mut Ledger) {
        ledger.set_aside_failure = None;
        for (source, notice_hash) in self.notices().await {
            let from = self.context.state().name_of(source);
            let is_kept =
                |archive: &SetAside| archive.snapshot.from == from && archive.notice_hash == notice_hash;
            if self.book.borrow().set_aside.iter().any(is_kept) {
                continue;
            }
            if let Err(error) = self.fetch_set_aside(source, notice_hash, ledger).await {
                let why = self.failure("add the files that were set aside to", &error);
                ledger.set_aside_failure = Some(format!("{from}: {why}"));
            }
        }
    }

    pub(super) fn set_aside_ids(&self) -> Vec<String> {
        self.book.borrow().set_aside.iter().map(|archive| archive.snapshot.id.clone()).collect()
    }

    /// Each trusted server that reports files which it has set aside, with a hash of that notice.
    async fn notices(&self) -> Vec<(NodeId, String)> {
        let state = self.context.state();
        // A shared directory keeps both versions of a file inside itself, so its dump has them.
        if state.site.files.get(&self.spec.of).is_none_or(|spec| spec.writer().is_none()) {
            return Vec::new();
        }
        let Some(status) = self.context.status().await else { return Vec::new() };
        let sources = state.backup_sources(&self.name, self.context.me);
        let mut notices = Vec::new();
        for report in status.fresh_reports().into_iter().filter(|report| sources.contains(&report.from)) {
            if let Some(notice) = report.files.get(&self.spec.of).and_then(|seen| seen.set_aside.as_ref()) {
                let hash = blake3::hash(notice.as_bytes()).to_hex();
                notices.push((report.from, hash.chars().take(NOTICE_HASH_DIGITS).collect()));
            }
        }
        notices
    }

    async fn fetch_set_aside(
        &self,
        source: NodeId,
        notice_hash: String,
        ledger: &mut Ledger,
    ) -> Result<(), Error> {
        self.receive(source, self.store_set_aside(source, notice_hash), ledger).await?;
        self.watched(BackupStep::Pruning, self.expire_set_aside(ledger)).await
    }

    /// A server that keeps changing its notice would otherwise add an archive with each run until the night.
    async fn expire_set_aside(&self, ledger: &mut Ledger) -> Result<(), Error> {
        self.list(ledger).await?;
        let ids = {
            let book = self.book.borrow();
            let expired = expired_archives(&book.set_aside, &book.snapshots);
            Vec::from_iter(expired.into_iter().map(|snapshot| snapshot.id.clone()))
        };
        if !ids.is_empty() {
            self.repository.tidy(&ids).await?;
            self.list(ledger).await?;
        }
        Ok(())
    }

    async fn store_set_aside(&self, source: NodeId, notice_hash: String) -> Result<(), Error> {
        let mut dump = if source == self.context.me {
            self.shared.source.part(&self.name, Part::SetAside).await?
        } else {
            Dump::part(self.shared.call.clone(), source, &self.name, Part::SetAside)
        };
        let mut writer = self.repository.write()?;
        self.pour(&mut dump, &mut writer).await?;
        let snapshot = Snapshot {
            id: String::new(),
            unix_ms: clock::unix_ms(),
            bytes: self.book.borrow().step_bytes,
            from: self.context.state().name_of(source),
        };
        self.repository.complete_set_aside(writer, &SetAside { snapshot, notice_hash }).await
    }
}
