//! When a living holder gives its endpoint away: not before a fault has had time to end, and back home once that server is well.
//!
//! **Invariant.** Only the holder decides this, and each wait has a bound. The takeover from a lost server never waits.

pub(crate) mod observed;
pub mod spec;
mod state;

use crate::codec::versions::MeshVersion;
use crate::id::NodeId;
use crate::time::Span;
use serde::{Deserialize, Serialize};

pub use state::Hindrance;

pub const SINCE: MeshVersion = MeshVersion(19);
/// A holder waits no longer than this, whoever is at work there. A login may have been forgotten.
pub const WAIT_MAX: Span = Span::from_ms(900_000);

/// What the replicated state knows about the moves of one endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moves {
    /// How long a move took in the last drill that passed.
    pub price_ms: Option<u32>,
    /// Where an operator has last moved it, while it had its present home.
    pub ordered_to: Option<NodeId>,
}
