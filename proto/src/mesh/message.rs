//! The datagrams that mesh cores exchange.
//!
//! They are small and self-contained, and may be lost or reordered. They do not name their sender, because
//! the connection authenticates it.

use crate::codec::{self, CodecError};
use crate::id::Name;
use crate::isolation::Accusation;
use crate::limits::LEASE_FRAME_BYTES_MAX;
use crate::memory::Memory;
use crate::readiness::Readiness;
use crate::sign::Signed;
use crate::{election, lease};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// One datagram.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// About one endpoint's lease.
    Lease(Name, lease::Message),
    /// About the next leader.
    Election(election::Message),
    /// Rollback check: asks for the highest progress that the receiver has seen from the sender.
    Recall,
    /// The answer to [`Self::Recall`].
    Recalled(Option<Memory>),
    /// A signed accusation. The sender need not be its author.
    Testimony(Signed<Accusation>),
    /// Asks a node whose reports are missing to send one.
    Challenge,
    /// Which mesh version the sender reads. Older releases drop it unread, so it is sent in a mesh of any version.
    Ready(Signed<Readiness>),
}

impl Message {
    /// Encodes the message.
    ///
    /// # Errors
    /// [`CodecError::TooLong`] if it does not fit a datagram.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(self, LEASE_FRAME_BYTES_MAX)
    }

    /// Decodes a datagram.
    ///
    /// # Errors
    /// [`CodecError`] if it is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, LEASE_FRAME_BYTES_MAX)
    }
}
