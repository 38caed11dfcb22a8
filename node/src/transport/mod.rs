//! The mesh transport: QUIC with mutual TLS over raw public keys, on one UDP port.
//!
//! [`Transport`] keeps one connection per peer and plane. Either side may dial it, and both use it. Keys
//! identify peers; addresses are hints and may all change at once. Received messages go to [`Inboxes`] with
//! the authenticated sender.
//!
//! **Invariant.** A key outside the [`Directory`] cannot connect, and its connections close right after
//! [`Directory::replace`]. Connections, streams, frames, queues and network waits are all bounded.
//!
//! Deliberately absent: what the frames mean, and any decision about peers. See `stead_proto`.

mod addresses;
mod batching;
pub(crate) mod bulk;
mod client;
mod core;
mod counters;
mod dial;
mod directory;
mod endpoint;
mod error;
mod inbound;
mod links;
mod mesh_name;
mod plane;
mod profile;
mod send;
mod serve;
mod supervise;
mod tls;
#[cfg(target_os = "linux")]
pub(crate) mod tunnel;
mod wire;

pub use client::{AdminClient, ClientError};
pub use counters::{Counters, Refusal};
pub use directory::{Directory, Standing, Who};
pub use error::{CallError, SendError, TransportError};
pub use inbound::{Datagram, Inbound, Inboxes, Reply};
pub use plane::Plane;
pub use profile::Profile;

use self::core::Core;
use crate::base::identity::Identity;
use bytes::Bytes;
use links::Links;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use stead_proto::id::{ClusterId, NodeId};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// How often shutdown checks for unsent datagrams.
const UNSENT_POLL: Duration = Duration::from_millis(1);

/// A node's connections to its mesh. Clones share them; when the last clone is gone they are closed.
///
/// All methods may be called from any thread and any Tokio runtime. The work is done on the runtime on which
/// [`Transport::start`] was called, and nothing there blocks or computes for long.
#[derive(Clone, Debug)]
pub struct Transport {
    core: Arc<Core>,
    tasks: Arc<Tasks>,
}

/// Bytes on the wire with one peer, over its live connections, without IP and UDP headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub sent_bytes: u64,
    pub sent_packets: u64,
    pub received_bytes: u64,
    pub received_packets: u64,
}

#[derive(Debug)]
struct Tasks {
    core: Arc<Core>,
    handles: Vec<JoinHandle<()>>,
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.core.endpoint.close(error::Close::Shutdown.code(), &[]);
        self.handles.iter().for_each(JoinHandle::abort);
    }
}

impl Transport {
    /// Listens on `bind` and starts dialling the nodes in `directory`, on the current Tokio runtime.
    ///
    /// # Errors
    /// [`TransportError`] if the port is in use or the profile is invalid.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    pub fn start(
        identity: &Identity,
        cluster: ClusterId,
        me: NodeId,
        bind: SocketAddr,
        directory: Directory,
        profile: Profile,
        inboxes: Inboxes,
    ) -> Result<Self, TransportError> {
        let name = mesh_name::mesh_name(cluster);
        let endpoint = endpoint::open(identity, &name, bind, &directory, &profile)?;
        let dialling = supervise::Dialling::new(identity, &directory, &profile)?;
        let links = Links::new(me, directory.clone(), &profile);
        let core = Arc::new(Core { me, name, profile, endpoint, links, inboxes });
        let handles = vec![
            tokio::spawn(endpoint::accept(core.clone())),
            tokio::spawn(supervise::enforce(core.clone(), directory, dialling)),
            tokio::spawn(supervise::announce(core.clone())),
        ];
        Ok(Self { tasks: Arc::new(Tasks { core: core.clone(), handles }), core })
    }

    /// The address that the socket is bound to.
    ///
    /// # Errors
    /// Those of `getsockname(2)`.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.core.endpoint.local_addr()
    }

    /// Replaces the addresses under which `peer` may be reached. At most
    /// [`stead_proto::limits::ADDRESSES_MAX`] of them count.
    pub fn set_hints(&self, peer: NodeId, addresses: &[SocketAddr]) {
        self.core.links.set_hints(peer, addresses);
        self.redial_now(peer);
    }

    /// Ends the pause before the next attempt to reach `peer`.
    pub fn redial_now(&self, peer: NodeId) {
        self.core.links.redial_now(peer);
    }

    /// Sends a lease message at once, or not at all. Never waits; when the path is congested the oldest
    /// unsent ones are dropped.
    ///
    /// # Errors
    /// [`SendError`]; nothing was sent.
    pub fn send_datagram(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        send::datagram(&self.core, to, bytes)
    }

    /// Queues a report until a stream is free, replacing an unsent one. Never waits.
    ///
    /// # Errors
    /// [`SendError`]; nothing was queued.
    pub fn send_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        send::report(&self.core, to, bytes)
    }

    /// Forwards another node's report. Drops the oldest if the queue is full. Never waits.
    ///
    /// # Errors
    /// [`SendError`]; nothing was queued.
    pub fn send_forwarded_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        send::forwarded_report(&self.core, to, bytes)
    }

    /// Sends a frame of consensus and waits for the answer, at most `deadline`. A connection on which two
    /// calls in a row time out is closed and dialled again.
    ///
    /// # Errors
    /// [`CallError`]; unless it is [`CallError::Send`], the peer may have acted.
    pub async fn call(
        &self,
        to: NodeId,
        frame: Bytes,
        deadline: Duration,
        answer_bytes_max: usize,
    ) -> Result<Vec<u8>, CallError> {
        send::call(&self.core, to, frame, deadline, answer_bytes_max).await
    }

    /// The smoothed round-trip time to `peer`.
    #[must_use]
    pub fn rtt(&self, peer: NodeId) -> Option<Duration> {
        self.core.links.best(peer, Plane::Report).map(|live| live.connection.rtt())
    }

    /// The peers whose report plane is connected.
    #[must_use]
    pub fn connected(&self) -> Vec<NodeId> {
        self.core.links.connected().into_keys().collect()
    }

    /// Live connections with `peer` on `plane`; more than one only while a newer one takes over.
    #[must_use]
    pub fn connections(&self, peer: NodeId, plane: Plane) -> usize {
        self.core.links.all(peer).iter().filter(|live| live.plane == plane).count()
    }

    /// The recent addresses of `peer`.
    #[must_use]
    pub fn seen_at(&self, peer: NodeId) -> BTreeSet<IpAddr> {
        self.core.links.seen_at(peer)
    }

    /// The recent addresses of operators and of all peers except `but`, connected or not.
    #[must_use]
    pub fn others_at(&self, but: &BTreeSet<NodeId>) -> BTreeSet<IpAddr> {
        self.core.links.others_at(but)
    }

    /// The addresses from which operators have recently connected with their keys.
    #[must_use]
    pub fn operators_at(&self) -> BTreeSet<IpAddr> {
        self.core.links.operators_at()
    }

    /// The total traffic on the live connections with `peer`.
    #[must_use]
    pub fn traffic(&self, peer: NodeId) -> Traffic {
        self.core.links.all(peer).iter().fold(Traffic::default(), |sum, live| {
            let stats = live.connection.stats();
            Traffic {
                sent_bytes: sum.sent_bytes + stats.udp_tx.bytes,
                sent_packets: sum.sent_packets + stats.udp_tx.datagrams,
                received_bytes: sum.received_bytes + stats.udp_rx.bytes,
                received_packets: sum.received_packets + stats.udp_rx.datagrams,
            }
        })
    }

    #[must_use]
    pub fn counters(&self) -> Counters {
        self.core.links.counters.read()
    }

    /// Flushes queued datagrams, then closes all connections and waits for them to drain. Each step gets half
    /// of `deadline`.
    pub async fn close(self, deadline: Duration) {
        let core = &self.core;
        // Closing discards unsent datagrams, which may include a lease release.
        let _ = timeout(deadline / 2, async {
            while core.links.has_unsent() {
                sleep(UNSENT_POLL).await;
            }
        })
        .await;
        core.endpoint.close(error::Close::Shutdown.code(), &[]);
        // A peer that misses the close notices it by its idle timeout.
        let _ = timeout(deadline / 2, core.endpoint.wait_idle()).await;
        drop(self.tasks);
    }
}
