//! Connects the databases' keepers, which run outside the core, with the reports.

use super::{Effect, Mesh, Task};
use crate::database::{DatabasesSeen, Peer};
use crate::id::{Name, NodeId};
use crate::time::Instant;
use alloc::{boxed::Box, sync::Arc, vec::Vec};

impl Mesh {
    pub(super) fn take_databases(&mut self, seen: Box<DatabasesSeen>) {
        if seen.is_news(self.databases.as_deref()) {
            self.reporter.expedite();
        }
        self.databases = Some(seen.into());
    }

    pub(super) fn databases_seen(&self) -> Option<Arc<DatabasesSeen>> {
        let mut seen = self.databases.clone().filter(|_| !self.state.site.databases.is_empty())?;
        let is_named = |name: &Name| self.state.site.databases.contains_key(name);
        if !seen.copies.keys().all(is_named) {
            Arc::make_mut(&mut seen).copies.retain(|name, _| is_named(name));
        }
        Some(seen)
    }

    /// Tells the keepers what the other servers report.
    pub(super) fn publish_database_peers(&self, now: Instant, out: &mut Vec<Effect>) {
        if self.state.site.databases.is_empty() {
            return;
        }
        let peer = |node: NodeId| {
            let seen = self.reports_at(now, node).and_then(|report| report.databases.clone());
            let contact =
                seen.as_ref().and_then(|seen| self.companion_of(node, seen.relay_key, seen.relay_port));
            (node, Peer { contact, seen })
        };
        let servers = self.peers().filter(|node| self.state.is_server(*node));
        out.push(Effect::Task(Task::DatabasePeers(servers.map(peer).collect())));
    }

    /// The primaries that a copy could replace.
    pub(crate) fn replaceable_primaries(&self) -> impl Iterator<Item = NodeId> {
        self.state.databases.values().filter(|record| !record.synced.is_empty()).map(|record| record.primary)
    }
}
