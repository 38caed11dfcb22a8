//! The agent's interface to the network: QUIC, or a simulation.
//!
//! **Invariant.** Users of a [`Carrier`] cannot tell which one it is. Deliberately absent: access control,
//! which belongs to [`Transport`].

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use stead_proto::admin::TransportSeen;
use stead_proto::id::NodeId;

use crate::transport::{CallError, SendError, Transport};

/// Sends messages to other nodes.
pub trait Carrier: fmt::Debug + Send + Sync + 'static {
    /// As [`Transport::send_datagram`].
    ///
    /// # Errors
    /// [`SendError`]; nothing was sent.
    fn send_datagram(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError>;

    /// As [`Transport::send_report`].
    ///
    /// # Errors
    /// [`SendError`]; nothing was queued.
    fn send_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError>;

    /// As [`Transport::send_forwarded_report`].
    ///
    /// # Errors
    /// [`SendError`]; nothing was queued.
    fn send_forwarded_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError>;

    /// As [`Transport::call`].
    fn call(
        &self,
        to: NodeId,
        frame: Bytes,
        deadline: Duration,
        answer_bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>>;

    /// The round-trip time to each connected peer.
    fn round_trips(&self) -> Vec<(NodeId, Duration)>;

    /// The transport's counters since the start.
    fn seen(&self) -> TransportSeen;
}

impl Carrier for Transport {
    fn send_datagram(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        self.send_datagram(to, bytes)
    }

    fn send_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        self.send_report(to, bytes)
    }

    fn send_forwarded_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        self.send_forwarded_report(to, bytes)
    }

    fn call(
        &self,
        to: NodeId,
        frame: Bytes,
        deadline: Duration,
        answer_bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        self.call(to, frame, deadline, answer_bytes_max).boxed()
    }

    fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        self.connected().into_iter().filter_map(|peer| Some((peer, self.rtt(peer)?))).collect()
    }

    fn seen(&self) -> TransportSeen {
        self.counters().into()
    }
}
