//! Which servers make a backup, where they get their dumps, and operators' requests for one.

use super::State;
use crate::backup::BackupRequest;
use crate::command::Outcome;
use crate::id::{Name, NodeId};
use crate::reason::{Reason, Refusal};
use crate::roster::Standing;
use alloc::{collections::BTreeSet, vec::Vec};

impl State {
    /// The servers that make a backup, and so may read its database. None is isolated or on probation.
    #[must_use]
    pub fn backup_servers(&self, name: &Name) -> BTreeSet<NodeId> {
        let names = self.site.backups.get(name).into_iter().flat_map(|spec| &spec.servers);
        let members = names.filter_map(|name| self.member_named(name.as_str()));
        let trusted = members.filter(|member| !matches!(member.standing, Standing::Probation { .. }));
        trusted.map(|member| member.id).filter(|node| !self.is_isolated(*node)).collect()
    }

    /// The servers that `node` asks for a dump, in order: itself, the other synchronous copies, and last the primary.
    #[must_use]
    pub fn backup_sources(&self, name: &Name, node: NodeId) -> Vec<NodeId> {
        let Some(of) = self.site.backups.get(name).map(|spec| &spec.of) else { return Vec::new() };
        let Some(record) = self.databases.get(of) else { return Vec::new() };
        let mut sources = Vec::from_iter(record.synced.iter().copied());
        sources.sort_by_key(|source| *source != node);
        sources.push(record.primary);
        let servers = self.database_servers(of);
        sources.retain(|source| servers.contains(source));
        sources
    }

    pub(super) fn request_backup(&mut self, name: Name, request: BackupRequest) -> Result<Outcome, Refusal> {
        if !self.site.backups.contains_key(&name) {
            return Err(Reason::NoSuchBackup { backup: name }.into());
        }
        self.backups.insert(name, request);
        Ok(Outcome::Done)
    }
}
