//! Converts between a [`Ticket`] and the CLI's contacts and keys.

use crate::context::{Contact, Context};
use std::path::PathBuf;
use std::sync::Arc;
use stead_node::base::identity::Identity;
use stead_proto::id::{ClusterId, Name};
use stead_proto::roster::Role;
pub(crate) use stead_proto::state::ticket::Ticket;

/// `identity` is the ticket's single-use key.
pub(crate) fn new(
    cluster: ClusterId,
    identity: &Identity,
    name: Name,
    role: Role,
    contacts: Vec<Contact>,
) -> Ticket {
    let contacts = contacts.into_iter().map(|one| (one.id, one.name, one.key, one.addresses));
    Ticket::new(cluster, identity.seed(), name, role, contacts)
}

/// The context and key with which the ticket connects to the mesh.
pub(crate) fn access(ticket: &Ticket) -> (Context, Arc<Identity>) {
    let nodes =
        ticket.nodes.iter().cloned().map(|(id, name, key, addresses)| Contact { name, id, key, addresses });
    let context = Context { cluster: ticket.cluster, operator_key: PathBuf::new(), nodes: nodes.collect() };
    (context, Arc::new(Identity::from_seed(ticket.secret())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::id::{NodeId, PublicKey};
    use zeroize::Zeroizing;

    fn ticket() -> (Ticket, Identity) {
        let identity = Identity::from_seed(Zeroizing::new([7; 32]));
        let contact = |name: &str, id| Contact {
            name: name.parse().unwrap(),
            id: NodeId(id),
            key: PublicKey([9; 32]),
            addresses: vec!["192.0.2.1:7832".into(), "[2001:db8::1]:7832".into(), "third:7832".into()],
        };
        let contacts: Vec<Contact> = (1..=9).map(|id| contact("a", id)).collect();
        let (name, role) = ("d".parse().unwrap(), Role::Witness);
        (new(ClusterId([3; 32]), &identity, name, role, contacts), identity)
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
        let (context, key) = access(&read);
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
