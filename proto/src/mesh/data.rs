//! Puts this server's backups and directories, which are kept outside the core, into its reports.

use super::Mesh;
use crate::backup::BackupSeen;
use crate::files::FilesSeen;
use crate::id::Name;
use alloc::collections::BTreeMap;

impl Mesh {
    pub(super) fn take_backup(&mut self, name: Name, seen: BackupSeen) {
        self.backups = self.backups_seen();
        self.backups.insert(name, seen);
    }

    pub(super) fn take_files(&mut self, name: Name, seen: FilesSeen) {
        self.files = self.files_seen();
        self.files.insert(name, seen);
    }

    pub(super) fn backups_seen(&self) -> BTreeMap<Name, BackupSeen> {
        let mut all = self.backups.clone();
        all.retain(|name, _| self.state.backup_servers(name).contains(&self.me));
        all
    }

    pub(super) fn files_seen(&self) -> BTreeMap<Name, FilesSeen> {
        let mut all = self.files.clone();
        all.retain(|name, _| self.state.files_servers(name).contains(&self.me));
        all
    }
}
