//! Which servers share a directory.

use super::State;
use crate::id::{Name, NodeId};
use crate::roster::Standing;
use crate::site::files::FilesKind;
use alloc::collections::BTreeSet;

impl State {
    /// The servers that may read and change a directory.
    #[must_use]
    pub fn files_servers(&self, name: &Name) -> BTreeSet<NodeId> {
        self.site.files.get(name).map(|spec| self.trusted_among(&spec.on)).unwrap_or_default()
    }

    /// The recorded holder of the endpoint that writes to a SQLite database.
    #[must_use]
    pub fn files_holder(&self, name: &Name) -> Option<NodeId> {
        let FilesKind::Sqlite { endpoint } = &self.site.files.get(name)?.kind else { return None };
        Some(self.plans.get(endpoint)?.seats.first()?.node)
    }

    /// The members with these names that are neither isolated nor on probation.
    pub(super) fn trusted_among(&self, names: &[Name]) -> BTreeSet<NodeId> {
        let members = names.iter().filter_map(|name| self.member_named(name.as_str()));
        let trusted = members.filter(|member| !matches!(member.standing, Standing::Probation { .. }));
        trusted.map(|member| member.id).filter(|node| !self.is_isolated(*node)).collect()
    }
}
