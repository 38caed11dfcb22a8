//! Tells of a recovery (`stead_proto::recovery`): survivors that they follow now, and those who were given up that they
//! were, whenever one of them turns up.
//!
//! **Invariant.** Who was given up is never let in: it is called back at the address from which it knocked, and answers for
//! its key there. Nobody is told anything but the admin's own order.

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
use crate::consensus::{Consensus, Role};
use crate::identity::Identity;
use crate::transport::{AdminClient, Transport};

/// How long one of them may take to answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// How often survivors are told until they know.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// How often the leader looks for who was given up where it used to be: it may know nobody who is still there.
const CALL_EVERY: Duration = Duration::from_secs(30);

/// Who may be called back at once: one who does not answer keeps nobody else waiting.
const CALLS_MAX: usize = 16;

/// The one who tells.
pub(crate) struct RecoveryNotifier {
    pub(crate) me: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) identity: Identity,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) transport: Transport,
    pub(crate) consensus: Arc<Consensus>,
}

impl RecoveryNotifier {
    /// Runs until the agent ends. `knocks` are where somebody asked to be let in with a key that is not accepted.
    pub(crate) async fn run(self, knocks: mpsc::Receiver<SocketAddr>) {
        let notifier = Arc::new(self);
        tokio::select! {
            () = notifier.tell_survivors() => {}
            () = notifier.look_for_lost() => {}
            () = answer_knocks(&notifier, knocks) => {}
        }
    }

    async fn tell_survivors(&self) {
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

    /// Tells who shall follow the heir and may not know it; each answer will do.
    async fn tell_followers(&self, state: &State, latest: &Recovered, told: &mut BTreeSet<NodeId>) {
        let is_there = |node: &NodeId| *node != self.me && state.members.contains_key(node);
        let untold: Vec<NodeId> =
            latest.followers.iter().copied().filter(|node| is_there(node) && !told.contains(node)).collect();
        for node in untold {
            let request = Request::Recover(latest.order.clone());
            if let Ok(answer) = rpc::pass_on(&self.transport, node, (&request, state.version), PATIENCE).await
            {
                tracing::info!(%node, ?answer, "another server was informed of the recovery");
                told.insert(node);
            }
        }
    }

    async fn look_for_lost(&self) {
        loop {
            sleep(CALL_EVERY).await;
            if self.consensus.status().role == Role::Leader {
                self.call(None).await;
            }
        }
    }

    /// Looks for those who were given up: where somebody knocked, or where each of them used to be.
    async fn call(&self, knocked_at: Option<SocketAddr>) {
        let recoveries = self.states.borrow().recoveries.clone();
        for recovered in recoveries.iter().rev() {
            let Ok(request) =
                codec::encode(&Request::Recover(recovered.order.clone()), COMMAND_FRAME_BYTES_MAX)
            else {
                continue;
            };
            let mut lost: Vec<&Member> = recovered.lost.iter().collect();
            // Whoever lived there is the first to be thought of.
            lost.sort_by_key(|lost| {
                !lost.addresses.iter().any(|at| knocked_at.is_some_and(|k| k.ip() == at.ip()))
            });
            for lost in lost {
                let addresses = knocked_at.map_or_else(|| lost.addresses.clone(), |at| vec![at]);
                for at in addresses {
                    if self.tell(lost, at, request.clone()).await {
                        tracing::warn!(node = %lost.id, name = %lost.name, %at, "refused a server that a recovery gave up");
                        if knocked_at.is_some() {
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
                AdminClient::connect(&self.identity, self.cluster, lost.key, at, PATIENCE).await.ok()?;
            let answer = client.request(request.into(), PATIENCE).await;
            client.close(Duration::from_millis(5)).await;
            // It may have ended before its answer came.
            tracing::debug!(node = %lost.id, answered = answer.is_ok(), "told");
            Some(())
        };
        matches!(timeout(2 * PATIENCE, asked).await, Ok(Some(())))
    }
}

/// Calls each back at once: those who come back together would else be a majority before the last one is told.
async fn answer_knocks(notifier: &Arc<RecoveryNotifier>, mut knocks: mpsc::Receiver<SocketAddr>) {
    let (mut calls, mut called) = (JoinSet::new(), Called::default());
    loop {
        tokio::select! {
            Some(ended) = calls.join_next() => if let Ok(at) = ended {
                called.end(at);
            },
            knock = knocks.recv() => match knock {
                None => return,
                // One that finds no room knocks again.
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

/// Who is being called back: one of each household at a time, or a stranger would need nothing but ports to take all places.
#[derive(Debug, Default)]
struct Called(BTreeSet<IpAddr>);

impl Called {
    /// Whether there is room for a call there.
    fn begin(&mut self, at: SocketAddr) -> bool {
        self.0.len() < CALLS_MAX && self.0.insert(household(at))
    }

    fn end(&mut self, at: SocketAddr) {
        self.0.remove(&household(at));
    }
}

/// What one customer of a provider has for himself: an IPv4 address, or a /64 of IPv6.
fn household(at: SocketAddr) -> IpAddr {
    match at.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & !u128::from(u64::MAX)).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stranger_with_many_ports_or_addresses_leaves_room_for_who_was_given_up() {
        let mut called = Called::default();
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
    fn no_more_are_called_at_once_than_there_are_places() {
        let mut called = Called::default();
        let begun = (0..=255).filter(|last| called.begin(SocketAddr::from(([203, 0, 113, *last], 1))));
        assert_eq!(begun.count(), CALLS_MAX);
    }
}
