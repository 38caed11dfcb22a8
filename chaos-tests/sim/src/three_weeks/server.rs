//! The models on one machine, beside its core.

use super::application::Application;
use super::certificate::Certificate;
use super::cold::ColdApplication;
use super::site;
use crate::models::database::Postgres;
use crate::models::dns::{Router, Zone};
use crate::models::forwarder::Forwarder;
use crate::models::view::View;
use crate::rng::Rng;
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
    /// Whether the disk of the site's data is full. The agent may still have room.
    pub(super) is_data_full: bool,
    pub(super) services: Services,
    pub(super) certificate: Certificate,
    pub(super) postgres: Postgres,
    router: Router,
    forwarder: Forwarder,
}

#[derive(Debug)]
pub(super) enum Services {
    /// The application runs on every server.
    Warm(Box<Application>),
    /// It runs only on the holder.
    Cold(Box<ColdApplication>),
}

impl Server {
    /// A machine without data. Its certificate is from `issued_s`, if it has one.
    pub(super) fn new(provider: &str, now_ms: u64, issued_s: Option<u64>, rng: &mut Rng) -> Self {
        Self {
            provider: provider.into(),
            has_token: true,
            is_data_full: false,
            services: Services::Warm(Application::start(now_ms, &site::files(RIGHT)).into()),
            certificate: Certificate::new(issued_s, Rng::new(rng.bits())),
            postgres: Postgres::empty(COPY_MS, rng),
            router: Router::new(),
            forwarder: Forwarder::new(),
        }
    }

    /// After a power cut.
    pub(super) fn restart(&mut self, now_ms: u64, rng: &mut Rng) {
        match &mut self.services {
            Services::Warm(application) => application.restart(now_ms),
            Services::Cold(application) => application.lose_power(),
        }
        self.postgres.restart(rng);
        self.forget_what_the_core_was_told();
    }

    /// After the agent alone has ended.
    pub(super) fn restart_agent(&mut self, rng: &mut Rng) {
        self.postgres.restart_keeper(rng);
        self.forget_what_the_core_was_told();
    }

    fn forget_what_the_core_was_told(&mut self) {
        if let Services::Cold(application) = &mut self.services {
            application.restart_agent();
        }
        self.certificate.restart();
        self.router = Router::new();
        self.forwarder = Forwarder::new();
    }

    pub(super) fn answers(&self, now_ms: u64) -> bool {
        match &self.services {
            Services::Warm(application) => application.answers(now_ms),
            Services::Cold(application) => application.guard.answers() && self.postgres.is_running(),
        }
    }

    /// All but the database and a cold application.
    pub(super) fn step(
        &mut self,
        view: &View<'_>,
        zone: &mut Zone,
        reaches: impl Fn(NodeId) -> bool,
        events: &mut Vec<Event>,
    ) {
        if let Services::Warm(application) = &mut self.services {
            application.step(view, events);
        }
        self.certificate.step(view, events);
        if view.state.site.tokens.is_none() {
            self.router.step(view, zone, events);
        }
        self.forwarder.step(view, reaches, events);
    }
}
