//! The local MariaDB of Debian's package: finds it, and looks at it. `actions.rs` changes it.
//!
//! The agent uses the account `mysql@localhost` over the Unix socket. Replication is semi-synchronous, by GTID.
//! A primary's `server_id` is its epoch, so the last GTID of a copy tells both its timeline and its position.

mod actions;
mod catch_up;
mod directory;
mod look;
mod scripts;
mod sql;

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use stead_proto::database::relay::{MARIADB_COPIES_ADDRESS, role_of};
use stead_proto::database::{Data, Local, Sender, Server, Standby};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::roster::bounded_text;
use stead_proto::site::database::DatabaseSpec;
use tokio::process::Command;
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::error::Error;
use super::password::Password;
use super::program::{QUICK, print};
use super::session::Session;
use catch_up::CatchUp;
use directory::Directory;
use look::Look;

const VERSION_MIN: (u16, u16) = (10, 11);
/// The check opens every table's definition.
const CHECK_SETTINGS_EVERY: Duration = Duration::from_secs(30);
const CHECK_BAD_SETTINGS_EVERY: Duration = Duration::from_secs(2);
/// Replication that stops at once is not started more often.
const RECONNECT_EVERY: Duration = Duration::from_secs(2);
/// The client's error for a server that does not listen.
const NOT_LISTENING: &str = "ERROR 2002";

pub(super) struct MariaDb {
    directory: Directory,
    me: NodeId,
    platform: String,
    password: Arc<Password>,
    relay_port: u16,
    patience: Duration,
    /// The process that answered last, and its port.
    address: Option<(Pid, u16)>,
    session: Option<(Pid, Session)>,
    /// With the time of the check.
    unsafe_setting: Option<(Instant, Option<String>)>,
    /// The process and the thread that applied changes when the keeper last looked.
    applier: Option<(Pid, u64)>,
    catch_up: CatchUp,
    configured_at: Option<Instant>,
    /// On a primary: what is known of its copy, and the number of confirmed commits at the last look.
    sender: (Sender, u64),
}

impl MariaDb {
    pub(super) async fn find(
        spec: &DatabaseSpec,
        (cluster, me): (ClusterId, NodeId),
        password: Arc<Password>,
    ) -> Result<Self, Error> {
        let directory = Directory::find(cluster).await?;
        let found = print(directory.command("mariadbd").arg("--version")).await?;
        let (major, minor) = version(&found)
            .filter(|it| *it >= VERSION_MIN)
            .ok_or(Error::Version { needed: "MariaDB 10.11", found })?;
        Ok(Self {
            catch_up: CatchUp::new(directory.side.join("caught-up")),
            directory,
            me,
            platform: format!("MariaDB {major}.{minor}"),
            password,
            relay_port: spec.port,
            patience: Duration::from_millis(spec.patience_ms.into()),
            address: None,
            session: None,
            unsafe_setting: None,
            applier: None,
            configured_at: None,
            sender: (Sender { flushed: 0, replayed: 0 }, 0),
        })
    }

    pub(super) const fn address(&self) -> Option<(Pid, u16)> {
        self.address
    }

    pub(super) async fn observe(&mut self) -> Local {
        let (server, error) = match self.look().await {
            Ok(look) if look.number::<u64>("lack_room") > 0 => {
                (Server::Hung, Some("the disk is full".into()))
            }
            Ok(look) => self.interpret(&look),
            Err(Error::Stopped) => (Server::Stopped, None),
            Err(Error::Timeout) => (Server::Hung, Some("MariaDB does not answer".into())),
            Err(error) => (Server::Unavailable, advice(&error.to_string())),
        };
        let (data, error) = match block_in_place(|| self.directory.inspect()) {
            Ok(data) => (data, error),
            Err(error) => (Data::Unknown, Some(error.to_string())),
        };
        Local {
            data,
            server,
            platform: self.platform.clone(),
            unsafe_setting: self.unsafe_setting.as_ref().and_then(|(_, advice)| advice.clone()),
            error: error.as_deref().map(bounded_text),
        }
    }

    async fn look(&mut self) -> Result<Look, Error> {
        let is_due = |(at, advice): &(Instant, Option<_>)| {
            at.elapsed() >= if advice.is_some() { CHECK_BAD_SETTINGS_EVERY } else { CHECK_SETTINGS_EVERY }
        };
        let had_session = self.session.is_some();
        let answer = match self.query(sql::LOOK, self.patience).await {
            // Somebody may have ended just this session.
            Err(Error::Refused(_)) if had_session => self.query(sql::LOOK, self.patience).await?,
            other => other?,
        };
        let look = Look::parse(&answer);
        self.address = self.session.as_ref().map(|(pid, _)| (*pid, look.number("port")));
        if self.unsafe_setting.as_ref().is_none_or(is_due) {
            let found = self.query(sql::UNSAFE_SETTING, QUICK).await?;
            self.unsafe_setting = Some((Instant::now(), Look::parse(&found).get("advice").map(bounded_text)));
        }
        Ok(look)
    }

    /// Also returns why replication fails.
    fn interpret(&mut self, look: &Look) -> (Server, Option<String>) {
        if !look.is_read_only() {
            let (sender, confirmed) = &mut self.sender;
            let has_confirmed = std::mem::replace(confirmed, look.number("confirmed")) != *confirmed;
            let is_stuck = !has_confirmed && look.number::<u64>("waiting") > 0;
            sender.flushed = if is_stuck { 0 } else { look.applied().lsn };
            return (Server::Writable(look.writable(*sender)), None);
        }
        let position = look.received();
        self.applier = self.applier_in(look);
        let (client, is_streaming) = (self.primary_client("mariadb"), look.is_streaming());
        let target = block_in_place(|| self.catch_up.target(self.applier, is_streaming.then_some(client)));
        let is_recent = self.configured_at.is_some_and(|at| at.elapsed() < RECONNECT_EVERY);
        let standby = Standby {
            position,
            is_streaming,
            is_configured: is_recent || look.replicates(&role_of(self.me), self.relay_port),
            has_slots: !look.nodes("accounts").is_empty(),
            may_have_forgotten: target.is_none_or(|lsn| position.lsn < lsn),
            has_diverged: Some(look.is_refused()),
        };
        (Server::Standby(standby), look.replication_error())
    }

    fn applier_in(&self, look: &Look) -> Option<(Pid, u64)> {
        self.address.map(|(pid, _)| pid).zip(look.applier())
    }

    /// Connects if necessary. After an error or a cancellation, the next query has a new session.
    async fn query(&mut self, sql: &str, within: Duration) -> Result<String, Error> {
        let pid = self.pid().ok_or(Error::Stopped)?;
        let session = self.session.take().filter(|(its, _)| *its == pid);
        let answered = async {
            let mut session = match session {
                Some((_, session)) => session,
                None => {
                    let mut session = self.connect()?;
                    session.query(&sql::begin()).await.map(|_| session)?
                }
            };
            session.query(sql).await.map(|rows| (session, rows))
        };
        let (session, rows) = timeout(within, answered).await??;
        self.session = Some((pid, session));
        Ok(rows)
    }

    fn connect(&self) -> Result<Session, Error> {
        let mut client = self.directory.local_client("mariadb");
        client.arg("--column-names");
        Session::open_mariadb(client)
    }

    fn pid(&self) -> Option<Pid> {
        let (processes, last) = (self.directory.processes(), self.address.map(|(pid, _)| pid));
        last.filter(|pid| processes.has(*pid)).or_else(|| processes.all().pop())
    }

    /// A client's arguments that lead to the primary. It needs the password too.
    fn primary_arguments(&self) -> String {
        let (port, role) = (self.relay_port, role_of(self.me));
        format!(
            "--no-defaults --protocol=tcp --skip-ssl --host={MARIADB_COPIES_ADDRESS} --port={port} --user={role}"
        )
    }

    fn primary_client(&self, program: &str) -> Command {
        let mut client = self.directory.command(program);
        client.args(self.primary_arguments().split(' ')).env("MYSQL_PWD", &*self.password.text);
        client
    }
}

pub(super) async fn dump_command(cluster: ClusterId) -> Result<Command, Error> {
    let mut command = Directory::find(cluster).await?.local_client("mariadb-dump");
    command.args(scripts::DUMP_OPTIONS.split(' '));
    Ok(command)
}

/// Reads the output of `mariadbd --version`.
fn version(text: &str) -> Option<(u16, u16)> {
    let mut numbers = text.split_once("Ver ")?.1.split('.').map(str::parse);
    numbers.next()?.ok().zip(numbers.next()?.ok())
}

/// `None` while the server starts or stops.
fn advice(error: &str) -> Option<String> {
    if error.contains("Access denied") {
        let grant = "grant all on *.* to mysql@localhost identified via unix_socket with grant option";
        return Some(format!("stead needs an account in MariaDB. Run there: {grant}"));
    }
    (!error.starts_with(NOT_LISTENING)).then(|| error.into())
}
