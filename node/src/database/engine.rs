//! The local database server, of whichever engine.

use std::sync::Arc;

use stead_proto::database::{Action, Local};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::site::database::{DatabaseSpec, Engine};
use tokio::process::Command;

use super::error::Error;
use super::inputs::Inputs;
use super::mariadb::{self, MariaDb};
use super::password::Password;
use super::postgres::{self, Postgres};

pub(super) enum Installed {
    Postgres(Box<Postgres>),
    MariaDb(Box<MariaDb>),
}

impl Installed {
    pub(super) async fn find(
        spec: &DatabaseSpec,
        who: (ClusterId, NodeId),
        password: Arc<Password>,
    ) -> Result<Self, Error> {
        Ok(match spec.engine() {
            Engine::Postgres => Self::Postgres(Postgres::find(spec, who, password).await?.into()),
            Engine::MariaDb => Self::MariaDb(MariaDb::find(spec, who, password).await?.into()),
        })
    }

    /// The process ID and the port of the server that answered last.
    pub(super) fn address(&self) -> Option<(u32, u16)> {
        let address = match self {
            Self::Postgres(it) => it.address(),
            Self::MariaDb(it) => it.address(),
        };
        address.map(|(pid, port)| (pid.as_raw_nonzero().get().unsigned_abs(), port))
    }

    pub(super) async fn observe(&mut self) -> Local {
        match self {
            Self::Postgres(it) => it.observe().await,
            Self::MariaDb(it) => it.observe().await,
        }
    }

    pub(super) async fn carry_out(&mut self, action: &Action, inputs: &Inputs) -> Result<(), Error> {
        match self {
            Self::Postgres(it) => it.carry_out(action, inputs).await,
            Self::MariaDb(it) => it.carry_out(action, inputs).await,
        }
    }

    /// Leaves a primary that works without stead.
    pub(super) async fn release(&mut self) -> Result<(), Error> {
        match self {
            Self::Postgres(it) => it.release().await,
            Self::MariaDb(it) => it.release().await,
        }
    }
}

/// A command that prints the local copy as SQL, with its accounts and all its databases.
pub(crate) async fn dump_command(spec: &DatabaseSpec, cluster: ClusterId) -> Result<Command, Error> {
    match spec.engine() {
        Engine::Postgres => postgres::dump_command(spec, cluster).await,
        Engine::MariaDb => mariadb::dump_command(cluster).await,
    }
}
