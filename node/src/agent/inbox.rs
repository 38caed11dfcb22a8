//! Dispatches the reports, Raft messages, operator requests and connection events from the transport.
//! Datagrams (leases, elections, accusations and others) go directly to the event loop.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use stead_proto::admin::{Answer, Request};
use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use tokio::sync::mpsc;

use super::admin::{Admin, Requester, unavailable};
use super::peers::rpc::PeerRequest;
use crate::consensus::Consensus;
use crate::log_events;
use crate::transport::{Inbound, Reply, Who};

/// A cloned machine keeps reconnecting. It is logged again only after a pause of this length.
const COPIES_LOGGED_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Inbox {
    pub(super) consensus: Arc<Consensus>,
    pub(super) admin: Admin,
    pub(super) events: mpsc::Sender<Event>,
    /// Whether the rollback check has passed. Until then this node ignores Raft requests.
    pub(super) joined: Arc<AtomicBool>,
    /// The addresses of rejected connections, for the recovery notifier.
    pub(super) rejected_connections: mpsc::Sender<SocketAddr>,
    pub(super) dump_reads: mpsc::Sender<crate::transport::bulk::Asked>,
    pub(super) file_reads: mpsc::Sender<crate::transport::bulk::Asked>,
    pub(super) release_reads: mpsc::Sender<crate::transport::bulk::Asked>,
}

impl Inbox {
    /// Serves until the transport is gone.
    pub(super) async fn run(self, mut messages: mpsc::Receiver<Inbound>) {
        let mut copies_logged = BTreeMap::new();
        let mut is_news = |peer| {
            let told = copies_logged.insert(peer, Instant::now());
            told.is_none_or(|at| at.elapsed() >= COPIES_LOGGED_EVERY)
        };
        while let Some(message) = messages.recv().await {
            match message {
                Inbound::Report { from, at, bytes } => {
                    let _ = self.events.send(Event::Report { from, at, bytes }).await;
                }
                Inbound::Raft { from, bytes, reply } => {
                    let inbox = self.clone();
                    tokio::spawn(async move { inbox.peer(from, &bytes, reply).await });
                }
                Inbound::Admin { from, remote, bytes, reply, .. } => {
                    let inbox = self.clone();
                    tokio::spawn(async move { inbox.operator(from, remote, &bytes, reply).await });
                }
                Inbound::Connected { peer } => {
                    tracing::info!(event = %log_events::PEER_REACHED, %peer, "connected to another server");
                    let _ = self.events.send(Event::Reached).await;
                }
                Inbound::Lost { peer } => {
                    tracing::info!(event = %log_events::PEER_LOST, %peer, "lost the connection to another server")
                }
                Inbound::Copied { peer, at } => {
                    if is_news(peer) {
                        tracing::warn!(
                            event = %log_events::COPY_SEEN, %peer, %at,
                            "another machine uses the key of this server, probably a copy of its disk. It is refused. Switch it off"
                        );
                    }
                    let _ = self.events.send(Event::Copied { node: peer, at }).await;
                }
                Inbound::Refused { peer } => {
                    if is_news(peer) {
                        tracing::warn!(
                            event = %log_events::COPY_REFUSED, %peer,
                            "refused by another server: it is connected to a different machine with the key of this one. If this \
                             machine is the copy, switch it off"
                        );
                    }
                    let _ = self.events.send(Event::Refused).await;
                }
                // Safe to drop if the queue is full: the host will connect again.
                Inbound::ConnectionRejected { at } => drop(self.rejected_connections.try_send(at)),
            }
        }
    }

    async fn peer(&self, from: NodeId, bytes: &[u8], reply: Reply) {
        match PeerRequest::decode(bytes) {
            Ok(PeerRequest::Consensus(frame)) => {
                if !self.joined.load(Ordering::Acquire) {
                    return;
                }
                match self.consensus.handle(from.0, frame).await {
                    Ok(answer) => reply.send(answer),
                    Err(error) => return tracing::debug!(%from, %error, "refused a Raft frame"),
                }
                if self.consensus.status().leader == Some(from.0) {
                    let _ = self.events.try_send(Event::LeaderHeard);
                }
            }
            Ok(PeerRequest::Admin(reader, request)) => {
                send(reply, reader, self.admin.answer(Requester::Peer(from), *request).await);
            }
            // The peer sees a dropped request, and tries again.
            Ok(PeerRequest::Dump(frame)) => drop(self.dump_reads.try_send((from, frame.into(), reply))),
            Ok(PeerRequest::Files(frame)) => drop(self.file_reads.try_send((from, frame.into(), reply))),
            Ok(PeerRequest::Release(frame)) => drop(self.release_reads.try_send((from, frame.into(), reply))),
            Ok(PeerRequest::Insist(command)) => {
                let _ = self.events.try_send(Event::Insisted { from, command });
                reply.send(Vec::new());
            }
            Err(error) => tracing::debug!(%from, %error, "unreadable frame"),
        }
    }

    async fn operator(&self, from: Who, remote: SocketAddr, bytes: &[u8], reply: Reply) {
        let requester = match from {
            Who::Operator => Requester::Operator,
            Who::Node(node) => Requester::Peer(node),
        };
        let mut answer = match codec::decode::<Request>(bytes, COMMAND_FRAME_BYTES_MAX) {
            Ok(request) => self.admin.answer(requester, request).await,
            Err(error) => unavailable(format!("unreadable request: {error}")),
        };
        if let Answer::Inspection(inspection) = &mut answer {
            inspection.asked_from = Some(remote.ip());
        }
        send(reply, MeshVersion::of(bytes), answer);
    }
}

fn send(reply: Reply, reader: MeshVersion, answer: Answer) {
    match answer.encode_for(reader) {
        Ok(bytes) => reply.send(bytes),
        Err(error) => tracing::error!(%error, "an answer is too long"),
    }
}
