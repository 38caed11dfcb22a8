//! The local PostgreSQL: finds it, and looks at it. `actions.rs` changes it.
//!
//! The agent is a superuser over PostgreSQL's Unix socket, and changes settings with `ALTER SYSTEM`. It edits
//! neither `postgresql.conf` nor `pg_hba.conf`.

mod actions;
mod backup;
pub(super) mod clusters;
mod databases;
mod diagnosis;
mod directory;
mod orderly_restart;
mod scripts;
mod sessions;
mod sql;
mod upgrade;

pub(super) use backup::dump_command;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use stead_proto::features::database::bridge::Network;
use stead_proto::features::database::relay::{address_for_copies, address_of_sessions, role_of};
use stead_proto::features::database::spec::{DatabaseSpec, Engine, Installation, cluster_of_unit};
use stead_proto::features::database::{Data, Local, Server, Survey};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::roster::bounded_text;
use stead_proto::site::values::is_plain_path;
use tokio::process::Command;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::timeout;

use super::bypass::Bypass;
use super::disk::read_text;
use super::error::Error;
use super::password::Password;
use super::program::print;
use super::session::Session;
use super::startup::Startup;
use super::stops::Ending;
use diagnosis::Login;
pub(crate) use directory::programs_of;
use directory::{Directory, Postmaster, is_shut_down};
use orderly_restart::OrderlyRestart;

const VERSION_MIN: u16 = 13;
const CHECK_SETTINGS_EVERY: Duration = Duration::from_secs(5);
/// The agent's sessions ignore the operator's defaults, and are not logged.
const OPTIONS: &str = "-c search_path=pg_catalog -c statement_timeout=0 -c default_transaction_read_only=off -c jit=off \
                       -c client_min_messages=error -c log_statement=none -c log_min_duration_statement=-1";

pub(super) struct Postgres {
    directory: Directory,
    programs: PathBuf,
    /// After a major upgrade, it is not the one that site.toml names.
    unit: Option<String>,
    /// What the operator should then write there.
    renaming: Option<String>,
    me: NodeId,
    is_direct: bool,
    network: Option<Network>,
    platform: String,
    role: String,
    password: Arc<Password>,
    /// How this server's copy reaches the primary.
    conninfo: String,
    patience: Duration,
    /// The postmaster that answered last.
    postmaster: Option<Postmaster>,
    session: Option<Session>,
    /// With the time of the check.
    unsafe_setting: Option<(Instant, Option<String>)>,
    /// Why the copy is paused, with the time of the check.
    pause: Option<(Instant, String)>,
    login: Login,
    bypass: Bypass,
    startup: Startup,
    orderly_restart: OrderlyRestart,
    /// Makes tables unlogged again after a move.
    restoring: JoinSet<Result<(), Error>>,
}

impl Postgres {
    pub(super) async fn find(
        spec: &DatabaseSpec,
        cluster: ClusterId,
        me: NodeId,
        password: Arc<Password>,
    ) -> Result<Self, Error> {
        let (directory, programs) =
            (Directory::find(&spec.installation, cluster).await?, programs_of(&spec.installation));
        let [_, side] = directory.inner_paths();
        let passfile = side.join("password").to_string_lossy().into_owned();
        if !is_plain_path(&passfile) {
            return Err(Error::Refused(format!(
                "the path {:?} may have only letters, digits and - _ . @ +",
                directory.data
            )));
        }
        let (role, port, network) = (role_of(me), spec.port, spec.installation.network());
        let host = address_for_copies(Engine::Postgres, network);
        let conninfo = format!(
            "host={host} port={port} user={role} application_name={role} passfile={passfile} sslmode=disable gssencmode=disable"
        );
        let named = spec.installation.own_unit();
        let unit = named.map(clusters::current_unit);
        let is_newer = |unit: &&str| cluster_of_unit(unit) > named.and_then(cluster_of_unit);
        let renaming = unit.as_deref().filter(is_newer).map(|unit| {
            format!("it was upgraded. Write unit = \"{unit}\" into its section of site.toml, and run `stead apply site.toml`")
        });
        let mut postgres = Self {
            directory,
            programs,
            unit,
            renaming,
            me,
            is_direct: spec.is_direct,
            network,
            platform: String::new(),
            role,
            password,
            conninfo,
            patience: Duration::from_millis(spec.patience_ms.into()),
            postmaster: None,
            session: None,
            unsafe_setting: None,
            pause: None,
            login: Login::default(),
            bypass: Bypass::of(spec),
            startup: Startup::default(),
            orderly_restart: OrderlyRestart::default(),
            restoring: JoinSet::new(),
        };
        postgres.platform = postgres.platform().await?;
        Ok(postgres)
    }

    pub(super) fn data(&self) -> &std::path::Path {
        &self.directory.data
    }

    pub(super) fn address(&self) -> Option<(Pid, u16)> {
        self.postmaster.as_ref().map(|postmaster| (postmaster.pid, postmaster.port))
    }

    /// Debian's unit does not tell a crash from a stop, and `pg_ctl` needs no unit.
    pub(super) async fn ending(&self) -> Ending {
        match &self.directory.container {
            Some(container) => Ending::of_container(&container.name).await,
            None if is_shut_down(&self.directory.data) => Ending::InOrder,
            None => Ending::Unknown,
        }
    }

    pub(super) async fn observe(&mut self) -> Local {
        let (server, error) = match self.look().await {
            Ok(server) => {
                (server, self.pause.as_ref().map(|(_, why)| why).or(self.renaming.as_ref()).cloned())
            }
            Err(Error::Stopped) => {
                let is_starting =
                    self.startup.seems_under_way(self.directory.supervisor(self.unit.as_deref())).await;
                (if is_starting { Server::Unavailable } else { Server::Stopped }, None)
            }
            Err(Error::Timeout) => {
                let is_starting = self
                    .directory
                    .postmaster()
                    .is_some_and(|postmaster| self.startup.is_process_starting(postmaster.pid));
                let server = if is_starting { Server::Unavailable } else { Server::Hung };
                (server, Some("PostgreSQL does not answer".into()))
            }
            // It is starting or stopping.
            Err(_) if !self.directory.postmaster().is_some_and(|postmaster| postmaster.is_ready) => {
                (Server::Unavailable, None)
            }
            Err(error) => (Server::Unavailable, Some(error.to_string())),
        };
        let (mut data, error) = match block_in_place(|| self.directory.inspect()) {
            Ok(data) => (data, error),
            Err(error) => (Data::Unknown, Some(error.to_string())),
        };
        // Such a primary must restart writable, so its keeper has to mark it, which ends the guard of its promotion.
        if let Data::Present { starts_read_only, marker: Some(marker), .. } = &mut data
            && self.is_direct
            && marker.primary == self.me
            && matches!(&server, Server::Writable(server) if server.waits_for_copy())
        {
            *starts_read_only |= self.directory.is_guarded();
        }
        let unsafe_setting = self.unsafe_setting.as_ref().and_then(|(_, advice)| advice.clone());
        Local {
            data,
            server,
            platform: self.platform.clone(),
            unsafe_setting,
            error: error.as_deref().map(bounded_text),
            bypassing_user: self.bypass.user(),
            ..Local::default()
        }
    }

    async fn look(&mut self) -> Result<Server, Error> {
        let had_session = self.session.is_some();
        let look = match self.query(sql::LOOK, self.patience).await {
            // Somebody may have ended just this session.
            Err(Error::Refused(_)) if had_session => self.query(sql::LOOK, self.patience).await?,
            other => other?,
        };
        self.startup.note_answer();
        if self.unsafe_setting.as_ref().is_none_or(|(at, _)| at.elapsed() >= CHECK_SETTINGS_EVERY) {
            let advice =
                self.query(&sql::unsafe_setting(address_of_sessions(self.network)), self.patience).await?;
            self.unsafe_setting = Some((Instant::now(), Some(advice).filter(|text| !text.is_empty())));
        }
        let has_password = read_text(&self.directory.side.join("password")) == Some(self.password_file());
        let server =
            serde_json::from_str::<sql::Look>(&look)?.into_server(has_password.then_some(&self.conninfo));
        self.check_login()?;
        if !matches!(&server, Server::Standby(standby) if standby.is_paused) {
            self.pause = None;
        } else if self.pause.as_ref().is_none_or(|(at, _)| at.elapsed() >= CHECK_SETTINGS_EVERY) {
            self.pause = Some((Instant::now(), self.explain_pause().await?));
        }
        if let Some(address) =
            self.address().filter(|_| matches!(server, Server::Writable(_)) && self.bypass.is_due())
        {
            let sessions = self.query(&sql::writers(self.network), self.patience).await?;
            block_in_place(|| self.bypass.sample(&sessions, address));
        }
        Ok(server)
    }

    /// Connects if necessary. After an error or a cancellation, the next query has a new session.
    async fn query(&mut self, sql: &str, within: Duration) -> Result<String, Error> {
        let postmaster = self.directory.postmaster().ok_or(Error::Stopped)?;
        let session = self
            .session
            .take()
            .filter(|_| self.postmaster.as_ref().is_some_and(|known| known.pid == postmaster.pid));
        let answered = async {
            let mut session = match session {
                Some(session) => session,
                None => self.connect(&postmaster, sql::BEGIN).await?.0,
            };
            session.query(sql).await.map(|rows| (session, rows))
        };
        let (session, rows) = timeout(within, answered).await??;
        (self.session, self.postmaster) = (Some(session), Some(postmaster));
        Ok(rows)
    }

    /// Returns a new session, and its answer to `first`.
    async fn connect(&self, postmaster: &Postmaster, first: &str) -> Result<(Session, String), Error> {
        if self.directory.is_used_by_upgrade() {
            return Err(Error::Refused("pg_upgrade is at work".into()));
        }
        if !postmaster.is_ready {
            return Err(Error::Refused("PostgreSQL is starting or stopping".into()));
        }
        let mut session = Session::open(self.psql(postmaster))?;
        session.query(first).await.map(|rows| (session, rows))
    }

    fn psql(&self, postmaster: &Postmaster) -> Command {
        let mut psql = self.directory.client("psql", &self.programs, postmaster);
        psql.envs([("PGAPPNAME", "stead"), ("PGOPTIONS", OPTIONS)]);
        psql
    }

    fn command(&self, program: &str) -> Command {
        self.directory.command(program, &self.programs)
    }

    fn password_file(&self) -> String {
        format!("*:*:*:{}:{}\n", self.role, *self.password.text)
    }

    /// Another C library may sort text differently, which would silently corrupt the indexes of a copy.
    async fn platform(&self) -> Result<String, Error> {
        let version = print(self.command("postgres").arg("--version")).await?;
        let major =
            version.split(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse::<u16>().ok());
        let major = major
            .filter(|major| *major >= VERSION_MIN)
            .ok_or(Error::Version { needed: "PostgreSQL 13 or later", found: version })?;
        let library = match print(self.command("/usr/bin/getconf").arg("GNU_LIBC_VERSION")).await {
            Ok(library) => library,
            Err(Error::Refused(_) | Error::Start(_)) => "no glibc".into(),
            Err(error) => return Err(error),
        };
        Ok(bounded_text(&format!("PostgreSQL {major} on {} with {library}", std::env::consts::ARCH)))
    }
}

pub(super) async fn data_directory(
    installation: &Installation,
    cluster: ClusterId,
) -> Result<PathBuf, Error> {
    Ok(Directory::find(installation, cluster).await?.data)
}

pub(super) async fn survey(installation: &Installation, cluster: ClusterId) -> Result<Survey, Error> {
    let directory = Directory::find(installation, cluster).await?;
    let (shell, [data, _]) = (directory.command("/bin/sh", Path::new("/usr/bin")), directory.inner_paths());
    super::disk::survey(&directory.data, directory.inspect()?, shell, &data).await
}
