//! The models on one machine, beside its core.

use super::application::Application;
use super::certificate::Certificate;
use super::database::Postgres;
use super::dns::{Router, Zone};
use super::site;
use super::view::{Told, View};
use crate::mesh::fixtures::home;
use crate::rng::Rng;
use std::collections::BTreeSet;
use stead_proto::forward::{Activity, ForwarderSeen};
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::mesh::Event;

/// The content of the configuration files with which the application works.
pub(super) const RIGHT: &str = "right";

#[derive(Debug)]
pub(super) struct Server {
    pub(super) provider: String,
    pub(super) has_token: bool,
    pub(super) application: Application,
    pub(super) certificate: Certificate,
    pub(super) postgres: Postgres,
    router: Router,
    /// The servers that the forwarder reaches.
    connected: Told<BTreeSet<NodeId>>,
}

impl Server {
    /// A machine without data. Its certificate is from `issued_s`, if it has one.
    pub(super) fn new(provider: &str, now_ms: u64, issued_s: Option<u64>, rng: &mut Rng) -> Self {
        Self {
            provider: provider.into(),
            has_token: true,
            application: Application::start(now_ms, &site::files(RIGHT)),
            certificate: Certificate::new(issued_s, Rng::new(rng.bits())),
            postgres: Postgres::empty(rng),
            router: Router::new(),
            connected: Told::nothing(),
        }
    }

    /// After a power cut.
    pub(super) fn restart(&mut self, now_ms: u64, rng: &mut Rng) {
        self.application.restart(now_ms);
        self.certificate.restart();
        self.postgres.restart(rng);
        (self.router, self.connected) = (Router::new(), Told::nothing());
    }

    /// All but the database. `up` are the servers that run.
    pub(super) fn step(
        &mut self,
        view: &View<'_>,
        zone: &mut Zone,
        up: &BTreeSet<NodeId>,
        events: &mut Vec<Event>,
    ) {
        self.application.step(view, events);
        self.certificate.step(view, events);
        self.router.step(view, zone, events);
        let reached =
            view.agent.decided.forwarding.table.peers.keys().copied().filter(|peer| up.contains(peer));
        if self.connected.last().is_some_and(|last| last.iter().copied().eq(reached.clone())) {
            return;
        }
        if let Some(connected) = self.connected.news(reached.collect()) {
            events.push(Event::Forwarder(Some(Box::new(ForwarderSeen {
                key: PublicKey([2; 32]),
                port: 7_833,
                public: [home(view.me)].into(),
                problem: None,
                unreachable: BTreeSet::new(),
                activity: Activity { connected, ..Activity::default() },
            }))));
        }
    }
}
