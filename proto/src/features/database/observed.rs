//! Connects the databases' keepers, which run outside the core, with the reports.

use super::{DatabasesSeen, Peer, Stage};
use crate::id::{Name, NodeId};
use crate::mesh::{Context, Effect, Task};
use crate::site::Site;
use crate::time::Instant;
use alloc::{boxed::Box, sync::Arc, vec::Vec};

#[derive(Debug, Default)]
pub(crate) struct OwnDatabases(Option<Arc<DatabasesSeen>>);

impl OwnDatabases {
    /// Returns whether the peers should hear of it at once.
    pub(crate) fn take(&mut self, seen: Box<DatabasesSeen>) -> bool {
        let is_news = seen.is_news(self.0.as_deref());
        self.0 = Some(seen.into());
        is_news
    }

    pub(crate) fn is_writable(&self, name: &Name) -> bool {
        let seen = self.0.as_ref().and_then(|seen| seen.copies.get(name));
        seen.is_some_and(|seen| matches!(seen.stage, Stage::Primary | Stage::Switching))
    }

    pub(crate) fn seen(&self, site: &Site) -> Option<Arc<DatabasesSeen>> {
        let mut seen = self.0.clone().filter(|_| !site.databases.is_empty())?;
        let is_named = |name: &Name| site.databases.contains_key(name);
        if !seen.copies.keys().all(is_named) {
            Arc::make_mut(&mut seen).copies.retain(|name, _| is_named(name));
        }
        Some(seen)
    }
}

/// Tells the keepers what the other servers report.
pub(crate) fn publish_peers(context: Context<'_>, now: Instant, out: &mut Vec<Effect>) {
    if context.state.site.databases.is_empty() {
        return;
    }
    let peer = |node: NodeId| {
        let seen = context.peer_table.fresh_report(now, node).and_then(|report| report.databases.clone());
        let contact =
            seen.as_ref().and_then(|seen| context.companion_of(node, seen.relay_key, seen.relay_port));
        (node, Peer { contact, seen })
    };
    let servers = context.peers().filter(|node| context.state.is_server(*node));
    out.push(Effect::Task(Task::DatabasePeers(servers.map(peer).collect())));
}
