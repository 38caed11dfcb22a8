//! Which servers make a backup, where they get their dumps, and operators' requests for one.

use super::spec::BackupSpec;
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::features::backup::BackupRequest;
use crate::id::{Name, NodeId};
use crate::reason::{Reason, Refusal};
use crate::state::State;
use alloc::{collections::BTreeSet, vec::Vec};

const PROOFS_FOR_OTHERS_SINCE: MeshVersion = MeshVersion(21);

impl State {
    /// The servers that make a backup, and so may read its data.
    #[must_use]
    pub fn backup_servers(&self, name: &Name) -> BTreeSet<NodeId> {
        self.site.servers_of_backup(name).map(|servers| self.trusted_among(servers)).unwrap_or_default()
    }

    /// The servers whose snapshots `prover` restores for them, because they run no dump.
    #[must_use]
    pub fn backups_proven_by(&self, name: &Name, prover: NodeId) -> BTreeSet<NodeId> {
        let provers =
            self.site.backups.get(name).map(|spec| self.trusted_among(&spec.proof.on)).unwrap_or_default();
        let proves = self.version >= PROOFS_FOR_OTHERS_SINCE && provers.contains(&prover);
        if proves { &self.backup_servers(name) - &provers } else { BTreeSet::new() }
    }

    /// The servers that `node` asks for a dump, in order: itself, the other current copies, and last a primary.
    #[must_use]
    pub fn backup_sources(&self, name: &Name, node: NodeId) -> Vec<NodeId> {
        let Some(of) = self.site.backups.get(name).map(|spec| &spec.of) else { return Vec::new() };
        let (record, servers) = (self.databases.get(of), self.database_servers(of));
        let copies = record.map_or_else(|| self.files_servers(of), |record| &record.synced & &servers);
        let mut sources = Vec::from_iter(copies);
        // The holder of a mirror has to save its newest files first, and has visitors to serve.
        let is_mirror = self.site.files.get(of).is_some_and(|spec| spec.mirror().is_some());
        let writer = self.files_holder(of).filter(|_| is_mirror).map(|(holder, _)| holder);
        sources.sort_by_key(|source| (Some(*source) == writer, *source != node));
        sources.extend(record.map(|record| record.primary).filter(|primary| servers.contains(primary)));
        sources.retain(|source| !self.is_quarantined(*source));
        sources
    }

    /// How long each server of a database keeps its log, so that backups can fetch it.
    #[must_use]
    pub fn log_kept_ms(&self, database: &Name) -> Option<u64> {
        let archives =
            self.site.backups.values().filter(|backup| backup.of == *database && backup.point_in_time_ms > 0);
        archives.map(BackupSpec::age_ms_max).max()
    }

    pub(crate) fn request_backup(&mut self, name: Name, request: BackupRequest) -> Result<Outcome, Refusal> {
        if self.site.servers_of_backup(&name).is_none() {
            return Err(Reason::NoSuchBackup { backup: name }.into());
        }
        self.backups.insert(name, request);
        Ok(Outcome::Done)
    }
}
