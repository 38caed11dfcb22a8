//! Which servers share a directory, and operators' requests about it.

use super::State;
use crate::command::Outcome;
use crate::files::brake::FilesRequest;
use crate::id::{Name, NodeId};
use crate::reason::{Reason, Refusal};
use crate::roster::Standing;
use crate::site::files::FilesKind;
use alloc::collections::BTreeSet;

impl State {
    /// The servers that may read and change a directory.
    #[must_use]
    pub fn files_servers(&self, name: &Name) -> BTreeSet<NodeId> {
        self.site.files.get(name).map(|spec| self.trusted_among(&spec.on)).unwrap_or_default()
    }

    /// The recorded holder of the endpoint that writes to a SQLite database, and the log index of that record.
    #[must_use]
    pub fn files_holder(&self, name: &Name) -> Option<(NodeId, u64)> {
        let FilesKind::Sqlite { endpoint } = &self.site.files.get(name)?.kind else { return None };
        let plan = self.plans.get(endpoint)?;
        Some((plan.seats.first()?.node, plan.index))
    }

    pub(super) fn request_files(&mut self, name: Name, request: FilesRequest) -> Result<Outcome, Refusal> {
        if !self.site.files.contains_key(&name) {
            return Err(Reason::NoSuchFiles { name }.into());
        }
        self.files.insert(name, request);
        Ok(Outcome::Done)
    }

    /// The members with these names that are neither isolated nor on probation.
    pub(super) fn trusted_among(&self, names: &[Name]) -> BTreeSet<NodeId> {
        let members = names.iter().filter_map(|name| self.member_named(name.as_str()));
        let trusted = members.filter(|member| !matches!(member.standing, Standing::Probation { .. }));
        trusted.map(|member| member.id).filter(|node| !self.is_isolated(*node)).collect()
    }
}
