//! This server's directories and SQLite databases, for its reports and for the choice of a holder.

use super::FilesSeen;
use crate::id::{Name, NodeId};
use crate::mesh::Context;
use crate::site::Site;
use alloc::collections::BTreeMap;

/// A copy that follows is at most so far behind.
const CURRENT_MS_MAX: u32 = 30_000;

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
}

/// Whether a server holds no change, and has a good copy of all that only the holder writes, and of all that the holder has a held
/// change in. A server that has not reported a copy yet has none.
pub(crate) fn could_replace(
    site: &Site,
    files: &BTreeMap<Name, FilesSeen>,
    of_holder: &BTreeMap<Name, FilesSeen>,
) -> bool {
    let has_copy = |name: &Name| files.get(name).is_some_and(|seen| seen.files > 0);
    let is_needed = |(name, seen): &(&Name, &FilesSeen)| {
        seen.is_held || (seen.files > 0 && site.files.get(*name).is_some_and(|spec| spec.writer().is_some()))
    };
    files.values().all(|seen| !seen.is_held)
        && !lacks_database(site, files)
        && of_holder.iter().filter(is_needed).all(|(name, _)| has_copy(name))
}

/// Whether a server with these files gets the changes of `holder`. A move to one that does not would stop the application in vain.
pub(crate) fn follows(site: &Site, files: &BTreeMap<Name, FilesSeen>, holder: NodeId) -> bool {
    let is_of_holder = |name: &Name| site.files.get(name).is_some_and(|spec| spec.writer().is_some());
    // Its problem may be with a third server.
    let is_current = |seen: &FilesSeen| seen.behind_ms.get(&holder).is_some_and(|ms| *ms <= CURRENT_MS_MAX);
    files.iter().all(|(name, seen)| !is_of_holder(name) || seen.problem.is_none() || is_current(seen))
}

/// Whether the SQLite or Redis data of a server is not copied at all, so that its data may be of any age.
fn lacks_database(site: &Site, files: &BTreeMap<Name, FilesSeen>) -> bool {
    let is_database = |name| site.files.get(name).is_some_and(|spec| spec.writer().is_some());
    files.iter().any(|(name, seen)| seen.has_no_copy() && is_database(name))
}
