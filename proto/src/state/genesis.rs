//! Genesis: the initial state of a mesh. Its hash is the mesh's identity, so nodes with different genesis
//! files belong to different meshes.

use crate::codec::{self, CodecError};
use crate::id::{ClusterId, NodeId, PublicKey};
use crate::limits::{ADDRESSES_MAX, COMMAND_FRAME_BYTES_MAX, NODES_MAX, OPERATORS_MAX, VOTERS_MAX};
use crate::roster::{Member, Operator};
use crate::site::Site;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The first state of a mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Genesis {
    /// Random bytes, so that two meshes with equal contents differ.
    pub nonce: [u8; 16],
    pub members: Vec<Member>,
    pub operators: BTreeMap<PublicKey, Operator>,
    pub site: Site,
}

/// Why a genesis file is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    #[error("unreadable: {0}")]
    Codec(#[from] CodecError),
    /// Readable, but no mesh can start from it.
    #[error("{}", .0.join("; "))]
    Unsound(Vec<String>),
}

impl Genesis {
    /// The identity of the mesh.
    ///
    /// # Errors
    /// [`CodecError::TooLong`].
    pub fn cluster(&self) -> Result<ClusterId, CodecError> {
        let bytes = codec::encode(self, COMMAND_FRAME_BYTES_MAX)?;
        let digest = Sha256::new().chain_update("stead genesis").chain_update(bytes).finalize();
        Ok(ClusterId(digest.into()))
    }

    /// Encodes the file that is stored beside each node's configuration.
    ///
    /// # Errors
    /// [`CodecError::TooLong`].
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(self, COMMAND_FRAME_BYTES_MAX)
    }

    /// Decodes and validates a genesis file.
    ///
    /// # Errors
    /// [`GenesisError`], with all problems.
    pub fn decode(bytes: &[u8]) -> Result<Self, GenesisError> {
        let genesis: Self = codec::decode(bytes, COMMAND_FRAME_BYTES_MAX)?;
        let errors = genesis.check();
        if errors.is_empty() { Ok(genesis) } else { Err(GenesisError::Unsound(errors)) }
    }

    /// The initial voters.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.members.iter().filter(|member| member.role.votes()).map(|member| member.id).collect()
    }

    /// Returns all validation problems.
    #[must_use]
    pub fn check(&self) -> Vec<String> {
        let mut errors: Vec<String> =
            self.site.check().into_iter().map(|c| format!("{}: {}", c.key, c.text)).collect();
        let voters = self.voters().len();
        if voters == 0 || voters > VOTERS_MAX {
            errors.push(format!("{voters} voters; there must be 1 to {VOTERS_MAX}"));
        }
        if self.members.len() > NODES_MAX || self.operators.len() > OPERATORS_MAX {
            errors.push(format!("at most {NODES_MAX} nodes and {OPERATORS_MAX} operators are allowed"));
        }
        if self.members.iter().any(|member| member.addresses.len() > ADDRESSES_MAX) {
            errors.push(format!("a node can have at most {ADDRESSES_MAX} addresses"));
        }
        let distinct = |count: usize| count == self.members.len();
        if !distinct(self.members.iter().map(|member| member.id).collect::<BTreeSet<_>>().len())
            || !distinct(self.members.iter().map(|member| &member.name).collect::<BTreeSet<_>>().len())
            || !distinct(self.members.iter().map(|member| member.key).collect::<BTreeSet<_>>().len())
        {
            errors.push("two nodes share an id, a name or a key".into());
        }
        if self.operators.is_empty() {
            errors.push("no operator is defined; a mesh needs at least one".into());
        }
        errors
    }
}
