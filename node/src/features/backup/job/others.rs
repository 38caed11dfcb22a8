//! Restores the snapshots of the servers that run no dump themselves, such as the token server.

use stead_proto::features::backup::{BackupStep, Ledger, OtherProof};
use stead_proto::id::NodeId;

use super::super::transfer::{Dump, Part};
use super::{Job, SCRATCH, scratch};
use crate::base::clock;
use crate::log_events;

impl Job {
    /// Returns whether the ledger has changed.
    pub(super) async fn prove_for_others(&self, ledger: &mut Ledger) -> bool {
        let (state, before) = (self.context.state(), ledger.others.clone());
        let others = state.backups_proven_by(&self.name, self.context.me);
        ledger.others.retain(|proof| others.contains(&proof.node));
        // While its own proof fails, this server can tell nothing about another's.
        let can_prove = ledger.proven_unix_ms.is_some() && ledger.check_failure.is_none();
        for node in others {
            let unix_ms = clock::unix_ms();
            if !can_prove || !ledger.is_proof_due(&self.spec, node, unix_ms) || !self.has_snapshot(node).await
            {
                continue;
            }
            let (backup, server) = (&self.name, state.name_of(node));
            let dump = Dump::part(self.shared.call.clone(), node, backup, Part::Stored);
            let loading = self.shared.source.while_reporting(node, self.load(dump));
            let restored = self.watched(BackupStep::Restoring, self.with_room(loading)).await;
            let result = restored.and(scratch::remove(&self.repository.directory.join(SCRATCH)).await);
            let failure = result.err().map(|error| format!("{server}: {}", self.failure("prove", &error)));
            if failure.is_none() {
                tracing::info!(event = %log_events::BACKUP_PROVEN, %backup, %server, "restored another server's backup as a proof");
            } else if !self.has_snapshot(node).await {
                continue;
            }
            ledger.others.retain(|proof| proof.node != node);
            ledger.others.push(OtherProof { node, unix_ms, failure });
        }
        ledger.others != before
    }

    /// Whether that server is up, has one, and is not changing its repository.
    async fn has_snapshot(&self, node: NodeId) -> bool {
        let Some(status) = self.context.status().await else { return false };
        let report = status.fresh_reports().into_iter().find(|report| report.from == node);
        let seen = report.and_then(|report| report.backups.get(&self.name));
        seen.is_some_and(|seen| seen.newest.is_some() && seen.step == BackupStep::Idle)
    }
}
