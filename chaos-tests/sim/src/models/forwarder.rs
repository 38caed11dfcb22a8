//! The forwarder on one server: it connects to the peers in its table, and tells its core which ones it reaches.

use super::view::{Told, View};
use crate::mesh::fixtures::home;
use std::collections::BTreeSet;
use stead_proto::features::forwarding::{Activity, ForwarderSeen};
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::mesh::{Event, Observation};

#[derive(Debug)]
pub(crate) struct Forwarder {
    connected: Told<BTreeSet<NodeId>>,
}

impl Forwarder {
    pub(crate) const fn new() -> Self {
        Self { connected: Told::nothing() }
    }

    pub(crate) fn step(
        &mut self,
        view: &View<'_>,
        reaches: impl Fn(NodeId) -> bool,
        events: &mut Vec<Event>,
    ) {
        let reached = || view.decided.forwarding.table.peers.keys().copied().filter(|peer| reaches(*peer));
        if self.connected.last().is_some_and(|last| last.iter().copied().eq(reached())) {
            return;
        }
        if let Some(connected) = self.connected.news(reached().collect()) {
            events.push(Event::Observed(Observation::Forwarder(Some(Box::new(ForwarderSeen {
                key: PublicKey([2; 32]),
                port: 7_833,
                public: [home(view.me)].into(),
                problem: None,
                unreachable: BTreeSet::new(),
                activity: Activity { connected, ..Activity::default() },
            })))));
        }
    }
}
