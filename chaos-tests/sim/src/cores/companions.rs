//! The models on every server, and what they have achieved. `serving` steps them.

use super::features::DATABASE_SERVERS;
use super::host::Host;
use crate::models::database::{Log, Postgres};
use crate::models::dns::{Router, Zone};
use crate::models::forwarder::Forwarder;
use crate::rng::Rng;
use std::collections::BTreeMap;
use stead_proto::id::NodeId;

/// A small database, so that a run of ten minutes has time for many copies.
const COPY_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Companions {
    pub(super) servers: BTreeMap<NodeId, Server>,
    pub(super) zone: Zone,
    pub(super) acknowledged: Log,
    /// The number of those commits.
    pub(super) writes: u64,
    /// The highest epoch in which a primary has let the application in.
    pub(super) epoch: u64,
}

#[derive(Debug)]
pub(super) struct Server {
    /// The boot of the machine and the start of the agent that the models belong to.
    boots: u64,
    lives: u64,
    pub(super) postgres: Postgres,
    pub(super) router: Router,
    pub(super) forwarder: Forwarder,
}

impl Server {
    pub(super) fn new(host: &Host, rng: &mut Rng) -> Self {
        let mut postgres = Postgres::empty(COPY_MS, rng);
        if DATABASE_SERVERS.first() == Some(&host.id) {
            postgres.found();
        }
        let Host { boots, lives, .. } = *host;
        Self { boots, lives, postgres, router: Router::new(), forwarder: Forwarder::new() }
    }

    /// Restarts what a power cut or the end of the agent has stopped.
    pub(super) fn follow(&mut self, host: &Host, rng: &mut Rng) {
        if self.boots != host.boots {
            self.postgres.restart(rng);
            self.postgres.start_if_unmanaged();
        } else if self.lives != host.lives {
            self.postgres.restart_keeper(rng);
        } else {
            return;
        }
        (self.boots, self.lives) = (host.boots, host.lives);
        (self.router, self.forwarder) = (Router::new(), Forwarder::new());
    }
}
