//! When the application may reach a database that no relay stands before.

use std::time::{Duration, Instant};

use stead_proto::features::database::spec::{DatabaseSpec, Engine};
use stead_proto::features::database::{Content, Local, Server};

use super::curtain::{Curtain, Position};

/// After that, a primary that is still read-only may at least be read.
const START_MAX: Duration = Duration::from_secs(30);

pub(super) struct Admission {
    curtain: Curtain,
    engine: Engine,
    /// When the primary was last seen stopped, if it has not been writable since.
    stopped_at: Option<Instant>,
}

impl Admission {
    pub(super) fn of(spec: &DatabaseSpec) -> Self {
        Self { curtain: Curtain::of(spec), engine: spec.engine(), stopped_at: None }
    }

    /// For a database that cannot be looked at, and may come back with any data.
    pub(super) fn close(&self) {
        self.curtain.set(Position::Closed);
    }

    /// Returns whether a server runs that must keep the application out.
    pub(super) fn follow_newcomer(&self, local: &Local) -> bool {
        self.close();
        local.newcomer.is_some_and(|newcomer| newcomer.content == Content::Lacking)
    }

    /// A primary that starts read-only would fail the first writes. Behind the curtain, they wait instead.
    pub(super) fn follow_primary(&mut self, server: &Server) {
        match server {
            Server::Stopped => self.stopped_at = Some(Instant::now()),
            Server::Writable(_) | Server::Hung => self.stopped_at = None,
            Server::Unavailable | Server::Standby(_) => {}
        }
        let starts_read_only = self.engine == Engine::MariaDb || matches!(server, Server::Standby(_));
        let is_starting = self.stopped_at.is_some_and(|at| at.elapsed() < START_MAX);
        self.curtain.set(if starts_read_only && is_starting { Position::Closed } else { Position::Open });
    }

    pub(super) fn open(&mut self) {
        self.stopped_at = None;
        self.curtain.set(Position::Open);
    }
}
