//! Roster changes that a node learns from operators before its log has them: its admission roster, and a
//! recovery.
//!
//! **Invariant.** Each override applies only until the log has caught up with it.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_proto::id::NodeId;
use stead_proto::recovery::Recovery;
use stead_proto::seed::Seed;
use stead_proto::state::State;

/// Empty on most nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overrides {
    /// The roster at this node's admission.
    pub(crate) seed: Option<Seed>,
    /// A recovery in which this node is a follower.
    pub(crate) recovery: Option<Recovery>,
}

impl Overrides {
    /// The state with the overrides applied.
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

    /// The voters set by a recovery, which take precedence over the log's memberships.
    pub(crate) fn voters_override(&self, state: &State) -> Option<BTreeSet<NodeId>> {
        let recovery = self.recovery.as_ref().filter(|recovery| state.applied < recovery.index())?;
        Some([recovery.heir].into())
    }
}
