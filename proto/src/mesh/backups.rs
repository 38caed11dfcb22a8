//! Puts this server's backups, which are made outside the core, into its reports.

use super::Mesh;
use crate::backup::BackupSeen;
use crate::id::Name;
use alloc::collections::BTreeMap;

impl Mesh {
    pub(super) fn take_backup(&mut self, name: Name, seen: BackupSeen) {
        self.backups.retain(|name, _| self.state.site.backups.contains_key(name));
        self.backups.insert(name, seen);
    }

    pub(super) fn backups_seen(&self) -> BTreeMap<Name, BackupSeen> {
        let mut all = self.backups.clone();
        all.retain(|name, _| self.state.backup_servers(name).contains(&self.me));
        all
    }
}
