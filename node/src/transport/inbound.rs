//! The messages that the transport delivers to the agent.

use super::directory::Who;
use bytes::Bytes;
use std::net::{IpAddr, SocketAddr};
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::time::Instant;
use tokio::sync::{mpsc, oneshot};

/// Queues for received messages. The caller chooses their capacity.
#[derive(Clone, Debug)]
pub struct Inboxes {
    /// Lease messages. When this is full they are dropped and counted, so that none is ever late.
    pub datagrams: mpsc::Sender<Datagram>,
    /// Everything else. When this is full, peers wait.
    pub messages: mpsc::Sender<Inbound>,
}

/// A lease message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The authenticated sender.
    pub from: NodeId,
    /// At most [`stead_proto::limits::LEASE_FRAME_BYTES_MAX`].
    pub bytes: Bytes,
    /// When it was read from the connection.
    pub at: Instant,
}

/// A message or a connection event.
#[derive(Debug)]
pub enum Inbound {
    /// A report, at most [`stead_proto::limits::REPORT_FRAME_BYTES_MAX`]. May overtake an older one.
    Report {
        /// The authenticated sender.
        from: NodeId,
        /// The source address of the handshake, unless the connection has migrated.
        at: Option<IpAddr>,
        bytes: Vec<u8>,
    },
    /// A Raft call, at most [`stead_proto::limits::RAFT_FRAME_BYTES_MAX`].
    Raft {
        /// The authenticated sender.
        from: NodeId,
        bytes: Vec<u8>,
        reply: Reply,
    },
    /// An admin request, at most [`stead_proto::limits::ADMIN_FRAME_BYTES_MAX`].
    Admin {
        /// The key's owner when the connection was opened.
        from: Who,
        /// The authenticated key.
        key: PublicKey,
        remote: SocketAddr,
        bytes: Vec<u8>,
        reply: Reply,
    },
    /// The peer's report plane is connected. Its first messages may arrive before this event.
    Connected { peer: NodeId },
    /// A connection was rejected because its key is unknown or evicted. Dropped if the inbox is full.
    ConnectionRejected {
        /// A validated source address.
        at: SocketAddr,
    },
    /// Another machine with a connected peer's key was rejected.
    Copied {
        peer: NodeId,
        /// The other machine's address.
        at: IpAddr,
    },
    /// A peer repeatedly rejected this node because it is connected to another machine with the same key.
    Refused { peer: NodeId },
    /// The peer is disconnected. Always precedes the next [`Inbound::Connected`].
    Lost { peer: NodeId },
}

/// Answers one call. Dropping it refuses the call.
#[derive(Debug)]
pub struct Reply(oneshot::Sender<Vec<u8>>);

impl Reply {
    #[must_use]
    pub fn channel() -> (Self, oneshot::Receiver<Vec<u8>>) {
        let (sender, answer) = oneshot::channel();
        (Self(sender), answer)
    }

    /// Sends the answer. Nothing happens if the caller has gone.
    pub fn send(self, answer: Vec<u8>) {
        let _ = self.0.send(answer);
    }
}
