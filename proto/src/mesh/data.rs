//! Puts this server's backups and directories, which are kept outside the core, into its reports.

use super::Mesh;
use crate::backup::BackupSeen;
use crate::files::FilesSeen;
use crate::id::{Name, NodeId};
use crate::site::files::FilesKind;
use crate::time::Instant;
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

    /// Whether this node holds a change that looks like a mistake.
    pub(crate) fn holds_mistake(&self) -> bool {
        self.files
            .iter()
            .any(|(name, seen)| seen.is_held && self.state.files_servers(name).contains(&self.me))
    }

    /// Whether a SQLite database in a server's report is not copied at all, so that its data may be of any age.
    pub(crate) fn lacks_database(&self, files: &BTreeMap<Name, FilesSeen>) -> bool {
        let is_sqlite =
            |name| self.state.site.files.get(name).is_some_and(|spec| spec.kind != FilesKind::Directory);
        files.iter().any(|(name, seen)| seen.files == 0 && seen.problem.is_some() && is_sqlite(name))
    }

    /// Whether a peer's fresh report shows a good copy of everything of which this node holds a change, and no held change.
    pub(crate) fn reports_good_files(&self, now: Instant, node: NodeId) -> bool {
        let Some(report) = self.reports_at(now, node) else { return false };
        let has_copy = |name: &Name| report.files.get(name).is_some_and(|seen| seen.files > 0);
        report.files.values().all(|seen| !seen.is_held)
            && !self.lacks_database(&report.files)
            && self.files_seen().iter().all(|(name, seen)| !seen.is_held || has_copy(name))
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
