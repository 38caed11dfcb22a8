//! Requests on the Raft plane: Raft frames, forwarded operator requests, entries that are due, dumps, files and releases.
//!
//! A request is one type byte and the frame, so Raft frames need no envelope.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _, TryFutureExt as _};
use stead_proto::admin;
use stead_proto::codec::{self, CodecError, versions::MeshVersion};
use stead_proto::command::Command;
use stead_proto::id::NodeId;
use stead_proto::limits::{ADMIN_FRAME_BYTES_MAX, COMMAND_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};

use super::carrier::Carrier;
use crate::consensus::{RaftClient, RaftClientError};
use crate::transport::{CallError, bulk};

const CONSENSUS: u8 = 0;
const ADMIN: u8 = 1;
pub(crate) const DUMP: u8 = 2;
pub(crate) const FILES: u8 = 3;
pub(crate) const RELEASE: u8 = 4;
const INSIST: u8 = 5;

const INSIST_DEADLINE: Duration = Duration::from_secs(2);
/// A chunk crosses a line of 1 Mbit/s in a third of this.
const BULK_DEADLINE: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(crate) enum PeerRequest<'a> {
    Consensus(&'a [u8]),
    /// A forwarded operator request, and the version that the peer can read.
    Admin(MeshVersion, Box<admin::Request>),
    Dump(&'a [u8]),
    Files(&'a [u8]),
    Release(&'a [u8]),
    /// An entry that a follower waits for.
    Insist(Box<Command>),
}

impl<'a> PeerRequest<'a> {
    pub(crate) fn decode(frame: &'a [u8]) -> Result<Self, CodecError> {
        match frame.split_first() {
            Some((&CONSENSUS, body)) => Ok(Self::Consensus(body)),
            Some((&ADMIN, body)) => {
                Ok(Self::Admin(MeshVersion::of(body), codec::decode(body, ADMIN_FRAME_BYTES_MAX)?))
            }
            Some((&DUMP, body)) => Ok(Self::Dump(body)),
            Some((&FILES, body)) => Ok(Self::Files(body)),
            Some((&RELEASE, body)) => Ok(Self::Release(body)),
            Some((&INSIST, body)) => Ok(Self::Insist(codec::decode(body, COMMAND_FRAME_BYTES_MAX)?)),
            Some(_) | None => Err(CodecError::Malformed),
        }
    }
}

/// Forwards an operator request to a peer, which answers in the mesh version.
pub(crate) async fn forward(
    carrier: &dyn Carrier,
    to: NodeId,
    request: &admin::Request,
    version: MeshVersion,
    deadline: Duration,
) -> Result<admin::Answer, CallError> {
    let body = codec::encode_at(version.0, request, ADMIN_FRAME_BYTES_MAX - 1).unwrap_or_default();
    let answer = carrier.call(to, frame(ADMIN, &body), deadline, ADMIN_FRAME_BYTES_MAX).await?;
    Ok(codec::decode(&answer, ADMIN_FRAME_BYTES_MAX).unwrap_or_else(|error| admin::Answer::Unavailable {
        why: format!("unreadable answer from {to}: {error}"),
        unknown: true,
    }))
}

/// Sends the leader an entry that is due. The core repeats that until the entry is in the log, so no answer is needed.
pub(crate) async fn insist(carrier: &dyn Carrier, leader: NodeId, command: &Command, version: MeshVersion) {
    if let Ok(body) = command.encode_for(version) {
        let sent = carrier.call(leader, frame(INSIST, &body), INSIST_DEADLINE, 0).await;
        tracing::debug!(%leader, ?sent, "sent the leader an entry that is due");
    }
}

/// Makes calls of one kind: [`DUMP`], [`FILES`] or [`RELEASE`].
pub(crate) fn bulk_calls(carrier: impl Carrier + Clone, kind: u8) -> bulk::Call {
    Arc::new(move |to, body| {
        let carrier = carrier.clone();
        async move { carrier.call(to, frame(kind, &body), BULK_DEADLINE, bulk::FRAME_BYTES_MAX).await }
            .boxed()
    })
}

/// Sends Raft frames over a [`Carrier`], while the node has joined. Otherwise a leader that has withdrawn would commit entries that
/// none of its reports names, and a copy of it would go on leading before it is admitted.
#[derive(Debug)]
pub(crate) struct PeerRaftClient {
    pub(crate) carrier: Arc<dyn Carrier>,
    pub(crate) joined: Arc<AtomicBool>,
}

impl RaftClient for PeerRaftClient {
    fn call(
        &self,
        to: u64,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, RaftClientError>> {
        if !self.joined.load(Ordering::Acquire) {
            return std::future::ready(Err(RaftClientError::Unreachable(
                "this server has not joined".into(),
            )))
            .boxed();
        }
        let call = self.carrier.call(NodeId(to), frame(CONSENSUS, &body), deadline, SNAPSHOT_BYTES_MAX);
        call.map_err(|error| match error {
            CallError::TimedOut => RaftClientError::Timeout,
            CallError::Send(_) | CallError::Lost | CallError::Refused | CallError::AnswerTooLong(_) => {
                RaftClientError::Unreachable(error.to_string())
            }
        })
        .boxed()
    }
}

fn frame(kind: u8, body: &[u8]) -> Bytes {
    let mut frame = Vec::with_capacity(1 + body.len());
    frame.push(kind);
    frame.extend(body);
    frame.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::SendError;
    use stead_proto::admin::TransportSeen;

    /// Answers each call with its own frame.
    #[derive(Debug)]
    struct Echo;

    impl Carrier for Echo {
        fn send_datagram(&self, _: NodeId, _: Bytes) -> Result<(), SendError> {
            Ok(())
        }

        fn send_report(&self, _: NodeId, _: Bytes) -> Result<(), SendError> {
            Ok(())
        }

        fn send_forwarded_report(&self, _: NodeId, _: Bytes) -> Result<(), SendError> {
            Ok(())
        }

        fn call(
            &self,
            _: NodeId,
            frame: Bytes,
            _: Duration,
            _: usize,
        ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
            std::future::ready(Ok(frame.to_vec())).boxed()
        }

        fn round_trips(&self) -> Vec<(NodeId, Duration)> {
            Vec::new()
        }

        fn seen(&self) -> TransportSeen {
            TransportSeen::default()
        }
    }

    #[tokio::test]
    async fn a_node_that_has_withdrawn_sends_no_raft_frame() {
        let client = PeerRaftClient { carrier: Arc::new(Echo), joined: Arc::new(AtomicBool::new(true)) };
        assert_eq!(client.call(2, vec![7], Duration::ZERO).await, Ok(vec![CONSENSUS, 7]));
        client.joined.store(false, Ordering::Release);
        let answer = client.call(2, vec![7], Duration::ZERO).await;
        std::assert_matches!(answer, Err(RaftClientError::Unreachable(_)));
    }
}
