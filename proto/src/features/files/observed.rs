//! This server's directories and SQLite databases, for its reports and for the choice of a holder.

use super::FilesSeen;
use crate::id::Name;
use crate::mesh::Context;
use crate::report::Report;
use crate::site::Site;
use alloc::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct OwnFiles(BTreeMap<Name, FilesSeen>);

impl OwnFiles {
    pub(crate) fn take(&mut self, context: Context<'_>, name: Name, seen: FilesSeen) {
        self.0 = self.seen(context);
        self.0.insert(name, seen);
    }

    /// Those that this server still shares.
    pub(crate) fn seen(&self, context: Context<'_>) -> BTreeMap<Name, FilesSeen> {
        let mut all = self.0.clone();
        all.retain(|name, _| context.state.files_servers(name).contains(&context.me));
        all
    }

    /// Whether this server holds a change that looks like a mistake.
    pub(crate) fn holds_mistake(&self, context: Context<'_>) -> bool {
        self.0
            .iter()
            .any(|(name, seen)| seen.is_held && context.state.files_servers(name).contains(&context.me))
    }

    pub(crate) fn is_held(&self, name: &Name) -> bool {
        self.0.get(name).is_some_and(|seen| seen.is_held)
    }

    pub(crate) fn lacks_database(&self, site: &Site) -> bool {
        lacks_database(site, &self.0)
    }

    /// Whether a peer's report shows a good copy of everything of which this server holds a change, and no held change.
    pub(crate) fn are_good_in(&self, context: Context<'_>, report: &Report) -> bool {
        let has_copy = |name: &Name| report.files.get(name).is_some_and(|seen| seen.files > 0);
        report.files.values().all(|seen| !seen.is_held)
            && !lacks_database(&context.state.site, &report.files)
            && self.seen(context).iter().all(|(name, seen)| !seen.is_held || has_copy(name))
    }
}

/// Whether the SQLite or Redis data of a server is not copied at all, so that its data may be of any age.
fn lacks_database(site: &Site, files: &BTreeMap<Name, FilesSeen>) -> bool {
    let is_database = |name| site.files.get(name).is_some_and(|spec| spec.writer().is_some());
    files.iter().any(|(name, seen)| seen.has_no_copy() && is_database(name))
}
