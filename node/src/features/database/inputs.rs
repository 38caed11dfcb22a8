//! What an action on a database may need besides the action itself.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::features::database::{Record, Verifier};
use stead_proto::id::NodeId;
use tokio::sync::watch;

pub(super) struct Inputs {
    /// The one on which the keeper has decided.
    pub(super) record: Record,
    /// Those of the other servers.
    pub(super) verifiers: BTreeMap<NodeId, Verifier>,
    /// Gets the percentage of a copy.
    pub(super) progress: watch::Sender<u8>,
}

impl Inputs {
    pub(super) fn verifiers_of(&self, nodes: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Verifier> {
        nodes.iter().filter_map(|node| Some((*node, *self.verifiers.get(node)?))).collect()
    }

    pub(super) fn report(&self, percent: u8) {
        self.progress.send_if_modified(|before| std::mem::replace(before, percent) != percent);
    }
}
