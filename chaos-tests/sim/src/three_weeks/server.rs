//! The models on one machine, beside its core.

use super::application::Application;
use super::certificate::Certificate;
use super::site;
use crate::models::database::Postgres;
use crate::models::dns::{Router, Zone};
use crate::models::forwarder::Forwarder;
use crate::models::view::View;
use crate::rng::Rng;
use std::collections::BTreeSet;
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;

/// The content of the configuration files with which the application works.
pub(super) const RIGHT: &str = "right";
/// The time to copy a database of a few GB.
const COPY_MS: u64 = 300_000;

#[derive(Debug)]
pub(super) struct Server {
    pub(super) provider: String,
    pub(super) has_token: bool,
    pub(super) application: Application,
    pub(super) certificate: Certificate,
    pub(super) postgres: Postgres,
    router: Router,
    forwarder: Forwarder,
}

impl Server {
    /// A machine without data. Its certificate is from `issued_s`, if it has one.
    pub(super) fn new(provider: &str, now_ms: u64, issued_s: Option<u64>, rng: &mut Rng) -> Self {
        Self {
            provider: provider.into(),
            has_token: true,
            application: Application::start(now_ms, &site::files(RIGHT)),
            certificate: Certificate::new(issued_s, Rng::new(rng.bits())),
            postgres: Postgres::empty(COPY_MS, rng),
            router: Router::new(),
            forwarder: Forwarder::new(),
        }
    }

    /// After a power cut.
    pub(super) fn restart(&mut self, now_ms: u64, rng: &mut Rng) {
        self.application.restart(now_ms);
        self.certificate.restart();
        self.postgres.restart(rng);
        (self.router, self.forwarder) = (Router::new(), Forwarder::new());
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
        self.forwarder.step(view, |peer| up.contains(&peer), events);
    }
}
