//! Which servers share a directory, and operators' requests about it.

use crate::command::Outcome;
use crate::features::files::brake::FilesRequest;
use crate::id::{Name, NodeId};
use crate::reason::{Reason, Refusal};
use crate::state::State;
use alloc::collections::BTreeSet;

impl State {
    /// The servers that may read and change a directory.
    #[must_use]
    pub fn files_servers(&self, name: &Name) -> BTreeSet<NodeId> {
        self.site.files.get(name).map(|spec| self.trusted_among(&spec.on)).unwrap_or_default()
    }

    /// The servers from which `me` takes changes.
    #[must_use]
    pub fn files_sources(&self, name: &Name, me: NodeId) -> BTreeSet<NodeId> {
        let mut servers = self.files_servers(name);
        servers.retain(|node| *node != me && !self.is_quarantined(*node));
        servers
    }

    /// Whether another server of a directory is in quarantine or isolated.
    #[must_use]
    pub fn has_suspect_files_peer(&self, name: &Name, me: NodeId) -> bool {
        let names = self.site.files.get(name).into_iter().flat_map(|spec| &spec.on);
        let mut nodes = names.filter_map(|name| Some(self.member_named(name.as_str())?.id));
        nodes.any(|node| node != me && (self.quarantines.contains_key(&node) || self.is_isolated(node)))
    }

    /// The recorded holder of the endpoint that writes to a SQLite database, and the log index of that record.
    #[must_use]
    pub fn files_holder(&self, name: &Name) -> Option<(NodeId, u64)> {
        let plan = self.plans.get(self.site.files.get(name)?.writer()?)?;
        Some((plan.seats.first()?.node, plan.index))
    }

    pub(crate) fn request_files(&mut self, name: Name, request: FilesRequest) -> Result<Outcome, Refusal> {
        if !self.site.files.contains_key(&name) {
            return Err(Reason::NoSuchFiles { name }.into());
        }
        self.files.insert(name, request);
        Ok(Outcome::Done)
    }
}
