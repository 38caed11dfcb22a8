//! The local database server, of whichever engine.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stead_proto::features::database::spec::{DatabaseSpec, Engine, Installation};
use stead_proto::features::database::{Action, Fetch, Local, Server, Survey};
use stead_proto::id::{ClusterId, NodeId};
use tokio::process::Command;

use super::error::Error;
use super::inputs::Inputs;
use super::mariadb::{self, MariaDb};
use super::password::Password;
use super::postgres::{self, Postgres};
use super::stops::Ending;
use crate::base::disk::free_bytes;
use crate::features::integrity::packages;
use crate::host::Root;

/// A promotion begins a new file of the log, and PostgreSQL's have 16 MiB.
const PROMOTION_BYTES: u64 = 32 << 20;

pub(super) enum Installed {
    Postgres(Box<Postgres>),
    MariaDb(Box<MariaDb>),
}

impl Installed {
    pub(super) async fn find(
        spec: &DatabaseSpec,
        cluster: ClusterId,
        me: NodeId,
        password: Arc<Password>,
    ) -> Result<Self, Error> {
        Ok(match spec.engine() {
            Engine::Postgres => Self::Postgres(Postgres::find(spec, cluster, me, password).await?.into()),
            Engine::MariaDb => Self::MariaDb(MariaDb::find(spec, cluster, me, &password).await?.into()),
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

    pub(super) fn data(&self) -> &Path {
        match self {
            Self::Postgres(it) => it.data(),
            Self::MariaDb(it) => it.data(),
        }
    }

    /// For a server that does not answer.
    pub(super) async fn ending(&self) -> Ending {
        match self {
            Self::Postgres(it) => it.ending().await,
            Self::MariaDb(it) => it.ending().await,
        }
    }

    /// See [`super::census`].
    pub(super) fn census(&self) -> Option<Command> {
        match self {
            Self::Postgres(it) => it.census(),
            Self::MariaDb(it) => Some(it.census()),
        }
    }

    /// See [`super::room`]. Returns whether there was any.
    pub(super) async fn give_up_log(&mut self) -> Result<bool, Error> {
        match self {
            Self::Postgres(it) => it.give_up_log().await,
            Self::MariaDb(it) => it.give_up_log().await,
        }
    }

    /// What the last new copy has set aside for the operator.
    pub(super) fn last_kept(&self) -> Option<PathBuf> {
        let (side, _) = match self {
            Self::Postgres(it) => it.expiry(),
            Self::MariaDb(it) => it.expiry(),
        };
        super::previous::last_kept(side)
    }

    pub(super) async fn observe(&mut self) -> Local {
        let mut local = match self {
            Self::Postgres(it) => it.observe().await,
            Self::MariaDb(it) => it.observe().await,
        };
        let data = self.data();
        if let Server::Standby(standby) = &mut local.server
            && free_bytes(data).is_some_and(|free| free < PROMOTION_BYTES)
        {
            standby.is_paused = true;
            local.error = Some(format!(
                "the disk of {} is full, so it could not take over. Free some space",
                data.display()
            ));
        }
        let is_off = local.server.position().is_none();
        // Each engine's query names that setting first, so that no other one hides it, and begins it with this code.
        if let Some(advice) = local.unsafe_setting.as_ref().and_then(|it| it.strip_prefix("no-password:")) {
            local.unsafe_setting = Some(advice.into());
            local.needs_no_password = true;
        }
        Local { is_being_upgraded: is_off && packages::is_busy(&Root::of_this_server()), ..local }
    }

    pub(super) async fn carry_out(&mut self, action: &Action, inputs: &Inputs) -> Result<(), Error> {
        match self {
            Self::Postgres(it) => it.carry_out(action, inputs).await,
            Self::MariaDb(it) => it.carry_out(action, inputs).await,
        }
    }

    /// Has the server keep its log of so many milliseconds for backups, or no longer.
    pub(super) async fn keep_log(&mut self, ms: Option<u64>) -> Result<(), Error> {
        match self {
            Self::Postgres(it) => it.keep_log(ms).await,
            Self::MariaDb(_) => Ok(()),
        }
    }

    /// See [`super::previous`].
    pub(super) fn expire_previous(&self, is_absent: bool) {
        let (side, script) = match self {
            Self::Postgres(it) => it.expiry(),
            Self::MariaDb(it) => it.expiry(),
        };
        super::previous::expire(side, script, is_absent);
    }

    /// On a primary: lets these copies, and no others, do nothing but receive the log. For PostgreSQL, the relay sees to that.
    pub(super) async fn restrict(&mut self, quarantined: &BTreeSet<NodeId>) -> Result<(), Error> {
        match self {
            Self::Postgres(_) => Ok(()),
            Self::MariaDb(it) => it.restrict(quarantined).await,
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

/// A command that prints a part of a backup from the local copy. A dump is SQL, with all accounts and databases. After its
/// success, the same shell runs the lines in `ending`.
pub(crate) async fn dump_command(
    spec: &DatabaseSpec,
    cluster: ClusterId,
    fetch: Fetch,
    ending: &str,
) -> Result<Command, Error> {
    match spec.engine() {
        Engine::Postgres => postgres::dump_command(&spec.installation, cluster, fetch, ending).await,
        Engine::MariaDb => mariadb::dump_command(&spec.installation, cluster, ending).await,
    }
}

/// Every operator may ask for this, so it runs no program that `installation` names.
pub(crate) async fn survey(installation: &Installation, cluster: ClusterId) -> Result<Survey, Error> {
    let mut invalid = None;
    installation.check(&mut |_, text| invalid = Some(Error::Refused(text)));
    match (invalid, installation.engine()) {
        (Some(error), _) => Err(error),
        (None, Engine::Postgres) => postgres::survey(installation, cluster).await,
        (None, Engine::MariaDb) => mariadb::survey(installation, cluster).await,
    }
}
