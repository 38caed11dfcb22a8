//! A one-time ticket: everything that a new server needs to join, encoded as one word.
//!
//! It contains the mesh id, some nodes with their keys, and a single-use secret key
//! ([`crate::state::Invitation`]). Anyone who obtains an unused ticket can use it.

use crate::codec;
use crate::id::{ClusterId, Name, NodeId, PublicKey};
use crate::roster::Role;
use alloc::{format, string::String, vec::Vec};
use base64ct::{Base64UrlUnpadded, Encoding as _};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize as _, Zeroizing};

/// The digit is the format version.
const PREFIX: &str = "stead1-";
const BYTES_MAX: usize = 2_048;
/// The maximum number of nodes in a ticket. One reachable node is enough.
const NODES_MAX: usize = 4;
const ADDRESSES_MAX: usize = 2;

/// A node with its addresses.
pub type Contact = (NodeId, Name, PublicKey, Vec<String>);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    pub cluster: ClusterId,
    secret: [u8; 32],
    /// The new server's name.
    pub name: Name,
    pub role: Role,
    pub nodes: Vec<Contact>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl Ticket {
    /// `secret` is the seed of the ticket's single-use key.
    pub fn new(
        cluster: ClusterId,
        secret: &Zeroizing<[u8; 32]>,
        name: Name,
        role: Role,
        contacts: impl Iterator<Item = Contact>,
    ) -> Self {
        let reachable = contacts.filter(|(.., addresses)| !addresses.is_empty()).take(NODES_MAX);
        let mut nodes: Vec<Contact> = reachable.collect();
        nodes.iter_mut().for_each(|(.., addresses)| addresses.truncate(ADDRESSES_MAX));
        Self { cluster, secret: **secret, name, role, nodes }
    }

    /// Encodes the ticket for copying and pasting.
    pub fn text(&self) -> Result<Zeroizing<String>, codec::CodecError> {
        let bytes = Zeroizing::new(codec::encode(self, BYTES_MAX)?);
        let digits = Zeroizing::new(Base64UrlUnpadded::encode_string(&bytes));
        Ok(Zeroizing::new(format!("{PREFIX}{}", *digits)))
    }

    pub fn read(text: &str) -> Result<Self, &'static str> {
        let digits = text.trim().strip_prefix(PREFIX);
        let digits = digits
            .ok_or("this is not a ticket: a ticket begins with stead1-, and `stead invite` prints one")?;
        let damaged = "this ticket is incomplete: copy all of it again";
        if digits.len() > 2 * BYTES_MAX {
            return Err(damaged);
        }
        let bytes = Base64UrlUnpadded::decode_vec(digits).map(Zeroizing::new).map_err(|_| damaged)?;
        codec::decode(&bytes, BYTES_MAX).map_err(|_| damaged)
    }

    #[must_use]
    pub fn secret(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.secret)
    }
}
