//! What operators told this node about the roster ahead of its log: the seed that it was admitted with, a recovery that it
//! follows.
//!
//! **Invariant.** Each counts until the log has come to it, and never after.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_proto::id::NodeId;
use stead_proto::recovery::Recovery;
use stead_proto::seed::Seed;
use stead_proto::state::State;

/// Nothing, for most nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overrides {
    /// Who belonged to the mesh when this node was admitted.
    pub(crate) seed: Option<Seed>,
    /// The recovery after which it follows the heir.
    pub(crate) recovery: Option<Recovery>,
}

impl Overrides {
    /// The state to go by.
    pub(crate) fn view(&self, state: Arc<State>) -> Arc<State> {
        let state = match &self.seed {
            Some(seed) => seed.view(state),
            None => state,
        };
        match &self.recovery {
            Some(recovery) => recovery.view(state),
            None => state,
        }
    }

    /// Who votes by an admin's word, whatever the lists of members in the log say.
    pub(crate) fn decreed(&self, state: &State) -> Option<BTreeSet<NodeId>> {
        let recovery = self.recovery.as_ref().filter(|recovery| state.applied < recovery.index())?;
        Some([recovery.heir].into())
    }
}
