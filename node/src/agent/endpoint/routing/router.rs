//! What all methods of routing visitors to this node have in common.

use crate::clock;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;
use stead_proto::plan::Epoch;
use stead_proto::roster::Member;
use stead_proto::routing::Progress;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};
use tokio::sync::{mpsc, watch};

/// A change may take this long before a problem is reported.
pub(crate) const PATIENCE: Span = Span::from_ms(10_000);

/// What every thread needs.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) me: NodeId,
    /// Where visitors reach this server, if it is not where the roster has it.
    pub(crate) public: Vec<IpAddr>,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) events: mpsc::Sender<Event>,
}

impl Context {
    /// Where visitors find this node.
    pub(crate) fn own_addresses(&self) -> BTreeSet<IpAddr> {
        if !self.public.is_empty() {
            return self.public.iter().copied().collect();
        }
        homes(self.states.borrow().members.get(&self.me))
    }

    /// Where visitors find any, floating IPs included.
    pub(crate) fn all_addresses(&self) -> BTreeSet<IpAddr> {
        let state = self.states.borrow().clone();
        let shared = state.site.endpoints.values().map(|spec| spec.address);
        homes(state.members.values()).into_iter().chain(self.own_addresses()).chain(shared).collect()
    }
}

fn homes<'a>(members: impl IntoIterator<Item = &'a Member>) -> BTreeSet<IpAddr> {
    members.into_iter().flat_map(|member| &member.addresses).map(|home| home.ip().to_canonical()).collect()
}

/// A tenure of this node.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub(crate) epoch: Epoch,
    pub(crate) since: Instant,
    pub(crate) lease: Arc<AtomicU64>,
}

impl Held {
    /// For how long already.
    pub(crate) fn for_long(&self) -> Span {
        clock::now().since(self.since)
    }

    /// Whether anything may be changed now.
    pub(crate) fn is_on(&self) -> bool {
        self.lease.load(Ordering::Relaxed) > clock::now().as_ns()
    }
}

/// What came of one look.
pub(crate) enum Outcome {
    /// All is as it should be.
    Done(Progress),
    /// The change is requested.
    Waits,
    /// The service or the provider failed.
    Failed(String),
    /// Something else prevents it, on every node.
    Blocked(String),
}

/// One method to route visitors to this node.
pub(crate) trait Router: Send {
    /// Checks whether visitors are routed to this node, and requests it if not.
    fn route(&mut self, context: &Context, held: &Held) -> Outcome;

    /// Checks whether that would work, and collects what it needs.
    fn rehearse(&mut self, context: &Context) -> Outcome;
}
