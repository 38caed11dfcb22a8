//! A one-time ticket: everything that a new server needs to join, encoded as one word.
//!
//! It contains the mesh id, some nodes with their keys, and a single-use secret key
//! (`stead_proto::state::Invitation`). Anyone who obtains an unused ticket can use it.

use crate::context::{Contact, Context};
use base64ct::{Base64UrlUnpadded, Encoding as _};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use stead_node::identity::Identity;
use stead_proto::codec;
use stead_proto::id::{ClusterId, Name, NodeId, PublicKey};
use stead_proto::roster::Role;
use zeroize::{Zeroize as _, Zeroizing};

/// The digit is the format version.
const PREFIX: &str = "stead1-";
const BYTES_MAX: usize = 2_048;
/// The maximum number of nodes in a ticket. One reachable node is enough.
const NODES_MAX: usize = 4;
const ADDRESSES_MAX: usize = 2;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    cluster: ClusterId,
    secret: [u8; 32],
    /// The new server's name.
    pub(crate) name: Name,
    pub(crate) role: Role,
    nodes: Vec<(NodeId, Name, PublicKey, Vec<String>)>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl Ticket {
    /// `identity` is the ticket's single-use key.
    pub(crate) fn new(
        cluster: ClusterId,
        identity: &Identity,
        (name, role): (Name, Role),
        contacts: &[Contact],
    ) -> Self {
        let addresses = |contact: &Contact| contact.addresses.iter().take(ADDRESSES_MAX).cloned().collect();
        let reachable = contacts.iter().filter(|contact| !contact.addresses.is_empty()).take(NODES_MAX);
        let nodes = reachable.map(|one| (one.id, one.name.clone(), one.key, addresses(one)));
        Self { cluster, secret: **identity.seed(), name, role, nodes: nodes.collect() }
    }

    /// Encodes the ticket for copying and pasting.
    pub(crate) fn text(&self) -> Result<Zeroizing<String>, codec::CodecError> {
        let bytes = Zeroizing::new(codec::encode(self, BYTES_MAX)?);
        let digits = Zeroizing::new(Base64UrlUnpadded::encode_string(&bytes));
        Ok(Zeroizing::new(format!("{PREFIX}{}", *digits)))
    }

    pub(crate) fn read(text: &str) -> Result<Self, &'static str> {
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

    /// The context and key with which the ticket connects to the mesh.
    pub(crate) fn access(&self) -> (Context, Arc<Identity>) {
        let contact = |(id, name, key, addresses): &(NodeId, Name, PublicKey, Vec<String>)| Contact {
            name: name.clone(),
            id: *id,
            key: *key,
            addresses: addresses.clone(),
        };
        let nodes = self.nodes.iter().map(contact).collect();
        let context = Context { cluster: self.cluster, operator_key: PathBuf::new(), nodes };
        (context, Arc::new(Identity::from_seed(Zeroizing::new(self.secret))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket() -> (Ticket, Identity) {
        let identity = Identity::from_seed(Zeroizing::new([7; 32]));
        let contact = |name: &str, id| Contact {
            name: name.parse().unwrap(),
            id: NodeId(id),
            key: PublicKey([9; 32]),
            addresses: vec!["192.0.2.1:7832".into(), "[2001:db8::1]:7832".into(), "third:7832".into()],
        };
        let contacts: Vec<Contact> = (1..=9).map(|id| contact("a", id)).collect();
        let whom = ("d".parse().unwrap(), Role::Witness);
        (Ticket::new(ClusterId([3; 32]), &identity, whom, &contacts), identity)
    }

    #[test]
    fn a_ticket_of_release_0_1_0_is_read() {
        let read = Ticket::read(include_str!("../../../chaos-tests/samples/0.1.0/ticket")).unwrap();
        assert_eq!((read.name.as_str(), read.role, read.nodes.len()), ("e", Role::Witness, 3));
    }

    #[test]
    fn a_pasted_ticket_has_the_same_mesh_and_key() {
        let (ticket, identity) = ticket();
        let text = ticket.text().unwrap();
        assert!(text.len() < 700, "{} characters: {}", text.len(), *text);
        let read = Ticket::read(&format!("  {}\n", *text)).unwrap();
        assert_eq!(read, ticket);
        let (context, key) = read.access();
        assert_eq!((key.public(), context.nodes.len()), (identity.public(), 4));
    }

    #[test]
    fn a_truncated_ticket_is_rejected_with_advice() {
        let text = ticket().0.text().unwrap();
        for cut in [text.len() - 1, text.len() / 2, 7] {
            assert!(Ticket::read(&text[..cut]).unwrap_err().contains("copy all of it"), "{cut}");
        }
        assert!(Ticket::read("hello").unwrap_err().contains("stead invite"));
        assert!(Ticket::read(&format!("stead1-{}", "A".repeat(100_000))).is_err());
    }
}
