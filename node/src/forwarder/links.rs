//! The QUIC connections between forwarders.
//!
//! Each forwarder dials every peer, and sends visitors only over its own connection. Since both sides dial, a
//! stateful firewall takes the packets of the other side for replies. A forwarder also dials itself, so the
//! rare delivery to the own application needs no second code path.
//!
//! **Invariant.** When a peer leaves the table, both of its connections close, and its key is refused.

use crate::identity::Identity;
use crate::transport::tunnel::Tunnel;
use crate::transport::{Directory, Who};
use quinn::Connection;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use stead_proto::forward::Contact;
use stead_proto::id::NodeId;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::timeout;

pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
const DIAL_AGAIN: Duration = Duration::from_millis(250);

pub(super) struct Links {
    pub(super) tunnel: Rc<Tunnel>,
    own: (NodeId, Contact),
    directory: Directory,
    links: RefCell<BTreeMap<NodeId, Link>>,
}

struct Link {
    contact: Contact,
    outbound: Rc<Outbound>,
    inbound: Option<Connection>,
    dialler: AbortHandle,
}

#[derive(Default)]
struct Outbound {
    /// Each forwarded connection holds a reference, which is how they are counted.
    connection: RefCell<Option<Rc<Connection>>>,
    peer_is_up: Notify,
}

impl Links {
    pub(super) fn open(me: NodeId, identity: &Identity, listen: SocketAddr) -> io::Result<Self> {
        let directory = Directory::new(BTreeMap::new());
        let tunnel = Rc::new(Tunnel::open(identity, listen, directory.clone())?);
        let at =
            if listen.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, listen.port()).into() } else { listen };
        Ok(Self {
            tunnel,
            own: (me, Contact { key: identity.public(), at }),
            directory,
            links: RefCell::default(),
        })
    }

    pub(super) fn follow(&self, peers: &BTreeMap<NodeId, Option<Contact>>) {
        let mut links = self.links.borrow_mut();
        let known = |(node, contact): (&NodeId, &Option<Contact>)| {
            Some((*node, contact.or_else(|| Some(links.get(node)?.contact))?))
        };
        let wanted: BTreeMap<NodeId, Contact> = peers.iter().filter_map(known).chain([self.own]).collect();
        self.directory
            .replace(wanted.iter().map(|(node, contact)| (contact.key, Who::Node(*node))).collect());
        links.retain(|node, link| wanted.get(node).is_some_and(|contact| contact.key == link.contact.key));
        for (node, contact) in wanted {
            let dial = |outbound: &Rc<Outbound>| {
                spawn_local(dial(self.tunnel.clone(), contact, outbound.clone())).abort_handle()
            };
            let link = links.entry(node).or_insert_with(|| {
                let outbound = Rc::default();
                Link { contact, dialler: dial(&outbound), outbound, inbound: None }
            });
            // A connection to the peer's former address stays as long as it works.
            if link.contact != contact {
                link.dialler.abort();
                (link.contact, link.dialler) = (contact, dial(&link.outbound));
            }
        }
    }

    pub(super) fn to(&self, node: NodeId) -> Option<Rc<Connection>> {
        self.links.borrow().get(&node)?.outbound.connection.borrow().clone()
    }

    /// How many visitors' connections go to `node`.
    pub(super) fn load(&self, node: NodeId) -> u64 {
        // One reference is the link's, and one is this one.
        self.to(node).and_then(|link| u64::try_from(Rc::strong_count(&link) - 2).ok()).unwrap_or_default()
    }

    pub(super) fn connected(&self) -> BTreeSet<NodeId> {
        self.links
            .borrow()
            .keys()
            .copied()
            .filter(|node| *node != self.own.0 && self.to(*node).is_some())
            .collect()
    }

    pub(super) fn is_peer(&self, address: IpAddr) -> bool {
        self.links.borrow().values().any(|link| link.contact.at.ip() == address.to_canonical())
    }

    /// Registers a peer's connection in place of its earlier one. `None` if its key is no longer in the table.
    pub(super) fn admit(&self, connection: Connection) -> Option<Connection> {
        let (key, mut links) = (Tunnel::peer_key(&connection)?, self.links.borrow_mut());
        let link = links.values_mut().find(|link| link.contact.key == key)?;
        link.inbound.replace(connection.clone()).iter().for_each(close);
        link.outbound.peer_is_up.notify_one();
        // The dialling side finishes its handshake before its key is checked. This tells it the result.
        connection.send_datagram([0].as_slice().into()).ok()?;
        Some(connection)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.dialler.abort();
        self.inbound.iter().chain(self.outbound.connection.borrow().as_deref()).for_each(close);
    }
}

async fn dial(tunnel: Rc<Tunnel>, contact: Contact, outbound: Rc<Outbound>) {
    loop {
        let current = outbound.connection.borrow().as_deref().cloned();
        if let Some(current) = current {
            current.closed().await;
            outbound.connection.take();
        }
        let admitted = async {
            let connection = tunnel.dial(contact).await.ok()?;
            connection.read_datagram().await.ok().map(|_| Rc::new(connection))
        };
        match timeout(HANDSHAKE_TIMEOUT, admitted).await.ok().flatten() {
            Some(connection) => drop(outbound.connection.replace(Some(connection))),
            None => drop(timeout(DIAL_AGAIN, outbound.peer_is_up.notified()).await),
        }
    }
}

fn close(connection: &Connection) {
    connection.close(0_u8.into(), b"");
}
