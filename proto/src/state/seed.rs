//! The seed: the roster that a newly admitted node trusts until it has read the log.
//!
//! The founding nodes in the genesis may be gone and their keys leaked. The admitting operator therefore
//! gives the node the roster that a majority reported after the admission. The node uses it until it has
//! applied the log up to that index, and never again.
//!
//! **Invariant.** A view uses the whole roster of the seed or of the state, whichever is newer. Everything
//! else, above all the applied index and the digest, comes from the state.
//!
//! Deliberately absent: a signature. The file is stored beside the node's key, where only the operator can
//! write.

use crate::codec::{self, CodecError};
use crate::config::Config;
use crate::id::{ClusterId, Name, NodeId, PublicKey};
use crate::limits::COMMAND_FRAME_BYTES_MAX;
use crate::roster::{Member, Operator};
use crate::state::State;
use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use serde::{Deserialize, Serialize};

/// The roster as of one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    pub cluster: ClusterId,
    /// The last applied log index.
    pub index: u64,
    /// The Raft term at that time. A node that has never voted accepts terms that are not far above it.
    pub term: u64,
    pub members: BTreeMap<NodeId, Member>,
    pub operators: BTreeMap<PublicKey, Operator>,
    pub config: Config,
}

/// Why a seed file is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SeedError {
    #[error("unreadable: {0}")]
    Codec(#[from] CodecError),
    /// It belongs to another mesh.
    #[error("it belongs to mesh {found:?}, but the genesis belongs to mesh {expected:?}")]
    Foreign {
        found: ClusterId,
        /// The mesh of the genesis.
        expected: ClusterId,
    },
}

impl Seed {
    /// Takes the roster from a state and term that a majority reported.
    #[must_use]
    pub fn of(state: &State, term: u64) -> Self {
        Self {
            cluster: state.cluster,
            index: state.applied,
            term,
            members: state.members.clone(),
            operators: state.operators.clone(),
            config: state.config.clone(),
        }
    }

    /// Encodes the file that is stored beside the node's configuration.
    ///
    /// # Errors
    /// [`CodecError::TooLong`].
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(self, COMMAND_FRAME_BYTES_MAX)
    }

    /// Decodes a seed and checks that it belongs to `cluster`.
    pub fn decode(bytes: &[u8], cluster: ClusterId) -> Result<Self, SeedError> {
        let seed: Self = codec::decode(bytes, COMMAND_FRAME_BYTES_MAX)?;
        let found = seed.cluster;
        if found == cluster { Ok(seed) } else { Err(SeedError::Foreign { found, expected: cluster }) }
    }

    /// The ID of the member with this name and key.
    #[must_use]
    pub fn id_of(&self, name: &Name, key: &PublicKey) -> Option<NodeId> {
        self.members
            .values()
            .find(|member| member.name == *name && member.key == *key)
            .map(|member| member.id)
    }

    /// The state to use: `state` with the seed's roster, until `state` has caught up with the seed.
    #[must_use]
    pub fn view(&self, state: Arc<State>) -> Arc<State> {
        if state.applied >= self.index {
            return state;
        }
        let mut view = State::clone(&state);
        view.members.clone_from(&self.members);
        view.operators.clone_from(&self.operators);
        view.config.clone_from(&self.config);
        Arc::new(view)
    }
}
