//! This server's backups, for its reports.

use super::BackupSeen;
use crate::id::Name;
use crate::mesh::Context;
use alloc::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct OwnBackups(BTreeMap<Name, BackupSeen>);

impl OwnBackups {
    pub(crate) fn take(&mut self, context: Context<'_>, name: Name, seen: BackupSeen) {
        self.0 = self.seen(context);
        self.0.insert(name, seen);
    }

    /// Those that this server still has to make.
    pub(crate) fn seen(&self, context: Context<'_>) -> BTreeMap<Name, BackupSeen> {
        let mut all = self.0.clone();
        all.retain(|name, _| context.state.backup_servers(name).contains(&context.me));
        all
    }
}
