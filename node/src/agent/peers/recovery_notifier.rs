//! Delivers a recovery command (`stead_proto::recovery`) to the surviving nodes, and to removed nodes when
//! they reappear.
//!
//! **Invariant.** A removed node's connection is never accepted. Instead this node connects to its source
//! address, where it must prove its key. Only the admin's signed command is sent.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use stead_proto::admin::Request;
use stead_proto::codec;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::recovery::Recovered;
use stead_proto::roster::Member;
use stead_proto::state::State;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::rpc;
use crate::base::identity::Identity;
use crate::consensus::{Consensus, Role};
use crate::transport::{AdminClient, Transport};

/// The timeout for one connection attempt or request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The retry interval for survivors that have not answered.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// How often the leader tries the removed nodes' old addresses. They may know no remaining member.
const CALL_EVERY: Duration = Duration::from_secs(30);

/// Concurrent callbacks, so that a silent host does not delay the others.
const CALLS_MAX: usize = 16;

pub(crate) struct RecoveryNotifier {
    pub(crate) me: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) identity: Identity,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) transport: Transport,
    pub(crate) consensus: Arc<Consensus>,
}

impl RecoveryNotifier {
    /// Runs until the agent ends. `rejected_connections` yields the addresses of connections that were rejected for their
    /// key.
    pub(crate) async fn run(self, rejected_connections: mpsc::Receiver<SocketAddr>) {
        let notifier = Arc::new(self);
        tokio::select! {
            () = notifier.notify_survivors() => {}
            () = notifier.contact_lost_nodes() => {}
            () = call_back_rejected(&notifier, rejected_connections) => {}
        }
    }

    async fn notify_survivors(&self) {
        let (mut states, mut told) = (self.states.clone(), BTreeSet::new());
        loop {
            let state = states.borrow_and_update().clone();
            if let Some(latest) = state.recoveries.last() {
                self.tell_followers(&state, latest, &mut told).await;
            }
            tokio::select! {
                () = sleep(TELL_EVERY), if !state.recoveries.is_empty() => {}
                changed = states.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Notifies the followers that have not answered yet. Any answer counts.
    async fn tell_followers(&self, state: &State, latest: &Recovered, told: &mut BTreeSet<NodeId>) {
        let is_there = |node: &NodeId| *node != self.me && state.members.contains_key(node);
        let untold: Vec<NodeId> =
            latest.followers.iter().copied().filter(|node| is_there(node) && !told.contains(node)).collect();
        for node in untold {
            let request = Request::Recover(latest.order.clone());
            if let Ok(answer) = rpc::forward(&self.transport, node, &request, state.version, TIMEOUT).await {
                tracing::info!(%node, ?answer, "another server was informed of the recovery");
                told.insert(node);
            }
        }
    }

    async fn contact_lost_nodes(&self) {
        loop {
            sleep(CALL_EVERY).await;
            if self.consensus.status().role == Role::Leader {
                self.call(None).await;
            }
        }
    }

    /// Notifies removed nodes at `rejected_at`, or else at their old addresses.
    async fn call(&self, rejected_at: Option<SocketAddr>) {
        let recoveries = self.states.borrow().recoveries.clone();
        for recovered in recoveries.iter().rev() {
            let Ok(request) =
                codec::encode(&Request::Recover(recovered.order.clone()), COMMAND_FRAME_BYTES_MAX)
            else {
                continue;
            };
            let mut lost: Vec<&Member> = recovered.lost.iter().collect();
            // First try the node that had this address.
            lost.sort_by_key(|lost| {
                !lost.addresses.iter().any(|at| rejected_at.is_some_and(|rejected| rejected.ip() == at.ip()))
            });
            for lost in lost {
                let addresses = rejected_at.map_or_else(|| lost.addresses.clone(), |at| vec![at]);
                for at in addresses {
                    if self.tell(lost, at, request.clone()).await {
                        tracing::warn!(node = %lost.id, name = %lost.name, %at, "refused a server that was removed in a recovery");
                        if rejected_at.is_some() {
                            return;
                        }
                    }
                }
            }
        }
    }

    async fn tell(&self, lost: &Member, at: SocketAddr, request: Vec<u8>) -> bool {
        let asked = async {
            let client =
                AdminClient::connect(&self.identity, self.cluster, lost.key, at, TIMEOUT).await.ok()?;
            let answer = client.request(request.into(), TIMEOUT).await;
            client.close(Duration::from_millis(5)).await;
            // The node may exit before it answers.
            tracing::debug!(node = %lost.id, answered = answer.is_ok(), "sent the recovery command");
            Some(())
        };
        matches!(timeout(2 * TIMEOUT, asked).await, Ok(Some(())))
    }
}

/// Calls back concurrently. Otherwise nodes that return together could form a majority before the last is
/// notified.
async fn call_back_rejected(
    notifier: &Arc<RecoveryNotifier>,
    mut rejected_connections: mpsc::Receiver<SocketAddr>,
) {
    let (mut calls, mut called) = (JoinSet::new(), Callbacks::default());
    loop {
        tokio::select! {
            Some(ended) = calls.join_next() => if let Ok(at) = ended {
                called.end(at);
            },
            rejected = rejected_connections.recv() => match rejected {
                None => return,
                // A host that gets no slot will connect again.
                Some(at) if called.begin(at) => {
                    let notifier = notifier.clone();
                    calls.spawn(async move {
                        notifier.call(Some(at)).await;
                        at
                    });
                }
                Some(_) => {}
            },
        }
    }
}

/// The callbacks in progress. One per source network, or an unknown host could fill all slots by varying its
/// port.
#[derive(Debug, Default)]
struct Callbacks(BTreeSet<IpAddr>);

impl Callbacks {
    /// Reserves a slot for `at` if one is free.
    fn begin(&mut self, at: SocketAddr) -> bool {
        self.0.len() < CALLS_MAX && self.0.insert(source_network(at))
    }

    fn end(&mut self, at: SocketAddr) {
        self.0.remove(&source_network(at));
    }
}

/// The network that one customer typically controls: an IPv4 address or an IPv6 /64.
fn source_network(at: SocketAddr) -> IpAddr {
    match at.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & !u128::from(u64::MAX)).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_with_many_ports_or_addresses_cannot_fill_all_slots() {
        let mut called = Callbacks::default();
        for port in 1..=100 {
            for at in ["203.0.113.9".to_owned(), format!("2001:db8::{port}"), "::ffff:203.0.113.9".to_owned()]
            {
                let at = SocketAddr::new(at.parse().unwrap(), port);
                assert_eq!(called.begin(at), port == 1 && !at.ip().to_string().starts_with("::ffff"), "{at}");
            }
        }
        let lost: SocketAddr = "198.51.100.2:7832".parse().unwrap();
        assert!(called.begin(lost) && !called.begin(lost));
        called.end(lost);
        assert!(called.begin(lost));
    }

    #[test]
    fn concurrent_callbacks_are_limited() {
        let mut called = Callbacks::default();
        let begun = (0..=255).filter(|last| called.begin(SocketAddr::from(([203, 0, 113, *last], 1))));
        assert_eq!(begun.count(), CALLS_MAX);
    }
}
