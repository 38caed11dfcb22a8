//! What the core has told about the other servers.

use std::collections::BTreeMap;
use std::ops::Deref;

use stead_proto::features::database::Peer;
use stead_proto::id::NodeId;

#[derive(Debug, Default)]
pub(crate) struct Peers {
    all: BTreeMap<NodeId, Peer>,
    /// False until the core has joined a mesh with a database.
    is_known: bool,
}

impl Peers {
    /// Returns whether the change is worth waking the keepers for.
    pub(crate) fn update(&mut self, all: BTreeMap<NodeId, Peer>) -> bool {
        let is_news = |(node, peer): (&NodeId, &Peer)| {
            self.all.get(node).is_none_or(|before| match &peer.seen {
                Some(seen) => peer.contact != before.contact || seen.is_news(before.seen.as_deref()),
                None => before.seen.is_some(),
            })
        };
        let is_news = !self.is_known || all.len() != self.all.len() || all.iter().any(is_news);
        *self = Self { all, is_known: true };
        is_news
    }
}

impl Deref for Peers {
    type Target = BTreeMap<NodeId, Peer>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}
