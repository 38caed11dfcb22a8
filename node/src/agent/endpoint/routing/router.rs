//! The interface shared by all routing methods.

use crate::api::Failure;
use crate::base::clock;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stead_proto::features::forwarding::Forwarding;
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;
use stead_proto::plan::Epoch;
use stead_proto::roster::Member;
use stead_proto::routing::Progress;
use stead_proto::site::tokens::Destination;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};
use tokio::sync::{mpsc, watch};

/// A change may take this long before a problem is reported.
pub(crate) const GRACE_PERIOD: Span = Span::from_ms(10_000);

#[derive(Clone, Debug)]
pub(crate) struct RoutingInputs {
    pub(crate) me: NodeId,
    /// This server's public addresses, if they differ from those in the roster.
    pub(crate) public: Vec<IpAddr>,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) forwarding: watch::Receiver<Arc<Forwarding>>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) data_dir: std::path::PathBuf,
}

impl RoutingInputs {
    /// The addresses at which visitors reach this node.
    pub(crate) fn own_addresses(&self) -> BTreeSet<IpAddr> {
        if !self.public.is_empty() {
            return self.public.iter().copied().collect();
        }
        host_addresses(self.states.borrow().members.get(&self.me))
    }

    /// The addresses of all nodes, including floating IPs.
    pub(crate) fn all_addresses(&self) -> BTreeSet<IpAddr> {
        let state = self.states.borrow().clone();
        let shared = state.site.endpoints.values().map(|spec| spec.address);
        let signed = state.members.keys().flat_map(|node| state.signed_addresses(*node));
        host_addresses(state.members.values())
            .into_iter()
            .chain(signed)
            .chain(self.own_addresses())
            .chain(shared)
            .collect()
    }
}

fn host_addresses<'a>(members: impl IntoIterator<Item = &'a Member>) -> BTreeSet<IpAddr> {
    members.into_iter().flat_map(|member| &member.addresses).map(|home| home.ip().to_canonical()).collect()
}

/// A lease that this node holds, or as the token server routes for.
#[derive(Clone, Debug)]
pub(crate) struct HeldLease {
    pub(crate) epoch: Epoch,
    pub(crate) since: Instant,
    pub(crate) lease: Arc<AtomicU64>,
    /// `None` for its own.
    pub(crate) destination: Option<Destination>,
}

impl HeldLease {
    pub(crate) fn held_for(&self) -> Span {
        clock::now().since(self.since)
    }

    /// Whether the lease is still valid, so that changes are allowed.
    pub(crate) fn is_on(&self) -> bool {
        self.destination.is_some() || self.lease.load(Ordering::Relaxed) > clock::now().as_ns()
    }

    /// Where visitors reach the holder.
    pub(crate) fn addresses(&self, context: &RoutingInputs) -> BTreeSet<IpAddr> {
        self.destination
            .as_ref()
            .map_or_else(|| context.own_addresses(), |it| context.states.borrow().signed_addresses(it.holder))
    }

    /// The addresses of the servers that forward to the holder. `None` if the name should keep those that it has.
    pub(crate) fn listed(&self, context: &RoutingInputs) -> Option<BTreeSet<IpAddr>> {
        let Some(destination) = &self.destination else { return context.forwarding.borrow().listed.clone() };
        let state = context.states.borrow();
        Some(destination.listed.iter().flat_map(|node| state.signed_addresses(*node)).collect())
    }
}

/// The result of one check.
pub(crate) enum Outcome {
    Done(Progress),
    /// The change is requested.
    Waits,
    /// Visitors go elsewhere, and the service or the provider does not change that.
    Failed(Failure),
    /// The service or the provider fails, but nothing shows that visitors go elsewhere.
    Unchecked(Failure),
    /// An obstacle that would block every node.
    Blocked(String),
}

/// One method to route visitors to this node.
pub(crate) trait Router: Send {
    /// Checks whether visitors are routed to this node, and requests it if not.
    fn route(&mut self, context: &RoutingInputs, held: &HeldLease) -> Outcome;

    /// Checks that routing would work, and prepares for it.
    fn dry_run(&mut self, context: &RoutingInputs) -> Outcome;

    /// Closes its clients, so that the next check reads the token again.
    fn close(&mut self);

    /// The token server now routes for another holder.
    fn forget_holder(&mut self) {}

    /// Whether the name is known to be the mesh's.
    fn is_adopted(&self) -> bool {
        true
    }

    /// Whether the name has had to take the place of the floating IP.
    fn is_fallback(&self) -> bool {
        false
    }
}
