//! The QUIC connections between the companions of one kind.
//!
//! Each dials every peer, and opens streams only over its own connection. Since both sides dial, a
//! stateful firewall takes the packets of the other side for replies. Each also dials itself, so a
//! forwarder's rare delivery to its own application needs no second code path.
//!
//! **Invariant.** When a peer leaves the table, both of its connections close, and its key is refused.

use crate::base::identity::Identity;
use crate::transport::tunnel::Tunnel;
use crate::transport::{Directory, Who};
use quinn::{Connection, Incoming};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use stead_proto::id::NodeId;
use stead_proto::roster::Contact;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::timeout;

/// Pending handshakes with addresses that no peer is known to have, and with all addresses.
const HANDSHAKES_MAX: [usize; 2] = [8, 64];
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
const DIAL_AGAIN: Duration = Duration::from_millis(250);

pub(crate) struct Links {
    pub(super) tunnel: Rc<Tunnel>,
    own: (NodeId, Contact),
    directory: Directory,
    links: RefCell<BTreeMap<NodeId, Link>>,
    /// Each pending handshake holds a reference, which is how they are counted.
    handshakes: Rc<()>,
}

pub(crate) struct Handshake {
    incoming: Incoming,
    _counted: Rc<()>,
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
    pub(super) fn open(
        me: NodeId,
        identity: &Identity,
        listen: SocketAddr,
        window_bytes: u32,
    ) -> io::Result<Self> {
        let directory = Directory::new(BTreeMap::new());
        let tunnel = Rc::new(Tunnel::open(identity, listen, directory.clone(), window_bytes)?);
        let at =
            if listen.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, listen.port()).into() } else { listen };
        Ok(Self {
            tunnel,
            own: (me, Contact { key: identity.public(), at }),
            directory,
            links: RefCell::default(),
            handshakes: Rc::default(),
        })
    }

    pub(crate) fn follow(&self, peers: &BTreeMap<NodeId, Option<Contact>>) {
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

    pub(crate) fn to(&self, node: NodeId) -> Option<Rc<Connection>> {
        self.links.borrow().get(&node)?.outbound.connection.borrow().clone()
    }

    /// How many visitors' connections go to `node`.
    pub(crate) fn load(&self, node: NodeId) -> u64 {
        // One reference is the link's, and one is this one.
        self.to(node).and_then(|link| u64::try_from(Rc::strong_count(&link) - 2).ok()).unwrap_or_default()
    }

    pub(crate) const fn me(&self) -> NodeId {
        self.own.0
    }

    pub(crate) fn connected(&self) -> BTreeSet<NodeId> {
        self.links
            .borrow()
            .keys()
            .copied()
            .filter(|node| *node != self.own.0 && self.to(*node).is_some())
            .collect()
    }

    /// Waits for the next peer that may begin a handshake, and returns the handshake. `None` once closed.
    pub(crate) async fn accept(&self) -> Option<Handshake> {
        loop {
            let incoming = self.tunnel.endpoint.accept().await?;
            let [strangers_max, all_max] = HANDSHAKES_MAX;
            let max = if self.is_peer(incoming.remote_address().ip()) { all_max } else { strangers_max };
            if Rc::strong_count(&self.handshakes) > max {
                incoming.ignore();
            } else if incoming.remote_address_validated() {
                return Some(Handshake { incoming, _counted: self.handshakes.clone() });
            } else {
                drop(incoming.retry());
            }
        }
    }

    fn is_peer(&self, address: IpAddr) -> bool {
        self.links.borrow().values().any(|link| link.contact.at.ip() == address.to_canonical())
    }

    /// Registers a peer's connection in place of its earlier one. `None` if its key is no longer in the table.
    pub(crate) async fn admit(&self, handshake: Handshake) -> Option<(NodeId, Connection)> {
        let connection = timeout(HANDSHAKE_TIMEOUT, handshake.incoming).await.ok()?.ok()?;
        let (key, mut links) = (Tunnel::peer_key(&connection)?, self.links.borrow_mut());
        // A peer can report another's key as its own, but its agent cannot connect from the other's address.
        let from = connection.remote_address().ip().to_canonical();
        let with_key = links.iter_mut().filter(|(_, link)| link.contact.key == key);
        let (node, link) = with_key.min_by_key(|(_, link)| link.contact.at.ip() != from)?;
        link.inbound.replace(connection.clone()).iter().for_each(close);
        link.outbound.peer_is_up.notify_one();
        // The dialling side finishes its handshake before its key is checked. This tells it the result.
        connection.send_datagram([0].as_slice().into()).ok()?;
        Some((*node, connection))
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
