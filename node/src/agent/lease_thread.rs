//! The real-time thread. It starts first, because the transport lives on it, and gets its event loop later.

use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::event_loop::event_queue::EventQueue;
use super::event_loop::realtime;
use super::event_loop::run::EventLoop;
use crate::agent::error::AgentError;
use crate::agent::own_node::OwnNode;
use crate::base::config::Config;
use crate::transport::{Datagram, Directory, Inbound, Inboxes, Profile, Transport};

/// Queued lease messages; any more would be stale anyway.
const DATAGRAMS_MAX: usize = 256;
const MESSAGES_MAX: usize = 64;
/// How long shutdown may take to notify the peers.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The thread, while it waits for its event loop.
pub(super) struct LeaseThread {
    thread: JoinHandle<()>,
    event_loop: oneshot::Sender<(EventLoop, EventQueue)>,
}

/// The transport, and what arrives on it.
pub(super) struct Network {
    pub(super) transport: Transport,
    pub(super) datagrams: mpsc::Receiver<Datagram>,
    pub(super) messages: mpsc::Receiver<Inbound>,
}

impl LeaseThread {
    pub(super) async fn start(
        config: &Config,
        node: &OwnNode,
        directory: Directory,
    ) -> Result<(Self, Network), AgentError> {
        let (datagram_sender, datagrams) = mpsc::channel(DATAGRAMS_MAX);
        let (message_sender, messages) = mpsc::channel(MESSAGES_MAX);
        let inboxes = Inboxes { datagrams: datagram_sender, messages: message_sender };
        let (transport_sender, transport) = oneshot::channel();
        let (event_loop, assembled) = oneshot::channel::<(EventLoop, EventQueue)>();
        let (identity, cluster, me, bind) = (node.identity.clone(), node.cluster, node.id, config.listen);
        let profile = Profile { jitter_seed: crate::base::random::number(), ..Profile::default() };
        let thread = realtime::spawn(config.realtime, move || async move {
            let started = Transport::start(&identity, cluster, me, bind, directory, profile, inboxes);
            let transport = started.as_ref().ok().cloned();
            if transport_sender.send(started).is_ok()
                && let Ok((event_loop, event_queue)) = assembled.await
            {
                event_loop.run(event_queue).await;
                // The connections live on this thread, so flush the last messages before it ends.
                if let Some(transport) = transport {
                    transport.close(CLOSE_TIMEOUT).await;
                }
            }
        })
        .map_err(AgentError::Threads)?;
        let transport = transport.await.map_err(|_| AgentError::Ended("the lease thread"))??;
        Ok((Self { thread, event_loop }, Network { transport, datagrams, messages }))
    }

    /// The thread ends with the event loop.
    pub(super) fn run(
        self,
        event_loop: EventLoop,
        event_queue: EventQueue,
    ) -> Result<JoinHandle<()>, AgentError> {
        self.event_loop.send((event_loop, event_queue)).map_err(|_| AgentError::Ended("the lease thread"))?;
        Ok(self.thread)
    }
}
