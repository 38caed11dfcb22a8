//! The local MariaDB or MySQL of a distribution's package, or in a container: finds it, and looks at it. `actions.rs` changes it.
//!
//! The agent uses the account `mysql@localhost` over the Unix socket. Replication is semi-synchronous, by GTID.

mod actions;
mod apparmor;
mod catch_up;
mod dialect;
mod directory;
mod look;
mod mysql;
mod own_entries;
mod scripts;
mod sql;
mod upkeep;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use stead_proto::features::database::bridge::Network;
use stead_proto::features::database::relay::{address_for_copies, role_of};
use stead_proto::features::database::spec::{DatabaseSpec, Engine, Installation};
use stead_proto::features::database::{Data, Local, Position, Sender, Server, Standby, Survey};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::roster::bounded_text;
use tokio::process::Command;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::bypass::Bypass;
use super::error::Error;
use super::password::Password;
use super::program::{QUICK, print};
use super::session::Session;
use super::startup::Startup;
use super::stops::Ending;
use catch_up::CatchUp;
use dialect::Dialect;
use directory::{Directory, LOCAL_LOGIN};
use look::Look;

/// The check opens every table's definition.
const CHECK_SETTINGS_EVERY: Duration = Duration::from_secs(30);
const CHECK_BAD_SETTINGS_EVERY: Duration = Duration::from_secs(2);
/// Replication that stops at once is not started more often.
const RECONNECT_EVERY: Duration = Duration::from_secs(2);
/// Longer than a keeper waits before it replaces a copy that is stuck.
const COMPARE_EVERY: Duration = Duration::from_secs(120);
/// The client's error for a server that does not listen.
const NOT_LISTENING: &str = "ERROR 2002";

pub(super) struct MariaDb {
    dialect: &'static Dialect,
    directory: Directory,
    me: NodeId,
    platform: String,
    password: Zeroizing<String>,
    relay_port: u16,
    /// Whether an application that runs on a standby could ignore `read_only` there. MySQL has `super_read_only`.
    is_copy_exposed: bool,
    is_direct: bool,
    /// Whether the server had read stead's settings when it last answered.
    had_settings: bool,
    network: Option<Network>,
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
    /// The process whose data was found to have commits that the primary lacks, and when.
    diverged: Option<(Pid, Instant)>,
    /// The last entry of this server's own in its binary log, if those were found to change data.
    own_data: Option<Position>,
    /// Has a task once `mariadb-upgrade` was started.
    upgrading: JoinSet<()>,
    bypass: Bypass,
    startup: Startup,
    /// On a primary: what is known of its copy, and the number of confirmed commits at the last look.
    sender: (Sender, u64),
}

impl MariaDb {
    pub(super) async fn find(
        spec: &DatabaseSpec,
        cluster: ClusterId,
        me: NodeId,
        password: &Password,
    ) -> Result<Self, Error> {
        let dialect = dialect_of(&spec.installation);
        if let Some(bridged) = spec.installation.bridged() {
            block_in_place(|| directory::prepare_container(dialect, bridged))?;
        }
        let directory = Directory::find(dialect, &spec.installation, cluster).await?;
        let (found, (min, end, needed)) =
            (print(directory.command(dialect.server).arg("--version")).await?, dialect.versions);
        let [major, minor, _] = version(&found)
            .filter(|found| (min..end).contains(found))
            .ok_or(Error::Version { needed, found })?;
        Ok(Self {
            catch_up: CatchUp::new(directory.side.join("caught-up")),
            dialect,
            directory,
            me,
            platform: format!("{} {major}.{minor}", dialect.name),
            password: password.native_for(&spec.installation),
            relay_port: spec.port,
            is_copy_exposed: spec.is_direct && matches!(spec.installation, Installation::Unit(_)),
            is_direct: spec.is_direct,
            had_settings: false,
            network: spec.installation.network(),
            patience: Duration::from_millis(spec.patience_ms.into()),
            address: None,
            session: None,
            unsafe_setting: None,
            applier: None,
            configured_at: None,
            diverged: None,
            own_data: None,
            upgrading: JoinSet::new(),
            bypass: Bypass::of(spec),
            startup: Startup::default(),
            sender: (Sender { flushed: 0, replayed: 0 }, 0),
        })
    }

    pub(super) fn data(&self) -> &std::path::Path {
        &self.directory.data
    }

    pub(super) const fn address(&self) -> Option<(Pid, u16)> {
        self.address
    }

    pub(super) async fn ending(&self) -> Ending {
        match &self.directory.container {
            Some(container) => Ending::of_container(&container.name).await,
            None => Ending::of_unit(self.dialect.unit).await,
        }
    }

    pub(super) async fn observe(&mut self) -> Local {
        let (server, error) = match self.look().await {
            Ok(look) if self.lacks_room(&look) => (Server::Hung, Some("the disk is full".into())),
            Ok(look) => self.interpret(&look),
            Err(Error::Stopped) => {
                let is_starting = self.startup.seems_under_way(self.directory.supervisor()).await;
                (if is_starting { Server::Unavailable } else { Server::Stopped }, None)
            }
            Err(Error::Timeout) => {
                let is_starting = self.pid().is_some_and(|pid| self.startup.is_process_starting(pid));
                let server = if is_starting { Server::Unavailable } else { Server::Hung };
                (server, Some(format!("{} does not answer", self.dialect.name)))
            }
            Err(error) => (Server::Unavailable, advice(self.dialect, &error.to_string())),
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
            bypassing_user: self.bypass.user(),
            ..Local::default()
        }
    }

    async fn look(&mut self) -> Result<Look, Error> {
        let is_due = |(at, advice): &(Instant, Option<_>)| {
            at.elapsed() >= if advice.is_some() { CHECK_BAD_SETTINGS_EVERY } else { CHECK_SETTINGS_EVERY }
        };
        let had_session = self.session.is_some();
        let answer = match self.query(self.dialect.look, self.patience).await {
            // Somebody may have ended just this session.
            Err(Error::Refused(_)) if had_session => self.query(self.dialect.look, self.patience).await?,
            other => other?,
        };
        self.startup.note_answer();
        let look = Look::parse(&answer);
        self.had_settings = look.has_settings();
        self.address = self.session.as_ref().map(|(pid, _)| (*pid, look.number("port")));
        if self.unsafe_setting.as_ref().is_none_or(is_due) {
            let mut found = self.query(&self.dialect.unsafe_setting_in(self.network), QUICK).await?;
            if self.is_copy_exposed {
                found = format!("{found}\n{}", self.query(sql::ONLY_ADMINISTRATORS, QUICK).await?);
            }
            self.unsafe_setting = Some((Instant::now(), Look::parse(&found).get("advice").map(bounded_text)));
        }
        if let Some(address) = self.address.filter(|_| !look.is_read_only() && self.bypass.is_due()) {
            let found = Look::parse(&self.query(&dialect::writers(self.network), self.patience).await?);
            block_in_place(|| self.bypass.sample(found.get("sessions").unwrap_or_default(), address));
        }
        Ok(look)
    }

    /// MySQL does not show that a commit waits for room in the binary log.
    fn lacks_room(&self, look: &Look) -> bool {
        let is_full = || rustix::fs::statvfs(&self.directory.data).is_ok_and(|disk| disk.f_bavail == 0);
        look.number::<u64>("lack_room") > 0 || (look.number::<u64>("committing") > 0 && is_full())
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
        if let Some(last) = self.last_own_entry(look) {
            let has_own_data = self.own_data == Some(last);
            let standby = Standby {
                position,
                may_have_forgotten: true,
                has_own_data,
                has_diverged: Some(false),
                ..Standby::default()
            };
            return (Server::Standby(standby), None);
        }
        let is_streaming = look.is_streaming();
        let client = is_streaming.then(|| self.ask_primary(self.dialect.position));
        let target = block_in_place(|| self.catch_up.target(self.applier, client));
        let has_diverged =
            self.diverged.is_some_and(|(pid, at)| Some(pid) == self.pid() && at.elapsed() < COMPARE_EVERY);
        let is_recent = self.configured_at.is_some_and(|at| at.elapsed() < RECONNECT_EVERY);
        let standby = Standby {
            position,
            is_streaming,
            is_configured: is_recent || has_diverged || look.replicates(&role_of(self.me), self.relay_port),
            has_slots: !look.nodes("accounts").is_empty(),
            may_have_forgotten: target.is_none_or(|lsn| position.lsn < lsn),
            has_diverged: Some(has_diverged || look.is_refused()),
            ..Standby::default()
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
                    session.query(self.dialect.begin).await.map(|_| session)?
                }
            };
            session.query(sql).await.map(|rows| (session, rows))
        };
        let (session, rows) = timeout(within, answered).await??;
        self.session = Some((pid, session));
        Ok(rows)
    }

    fn connect(&self) -> Result<Session, Error> {
        let mut client = self.directory.local_client(self.dialect.client);
        client.arg("--column-names");
        (self.dialect.open)(client)
    }

    fn pid(&self) -> Option<Pid> {
        self.directory.pid()
    }

    /// A client's arguments that lead to the primary. It needs the password too.
    fn primary_arguments(&self) -> String {
        let (port, role, plain) = (self.relay_port, role_of(self.me), self.dialect.plain);
        let host = address_for_copies(Engine::MariaDb, self.network);
        format!("--no-defaults --protocol=tcp {plain} --host={host} --port={port} --user={role}")
    }

    /// A command that prints the primary's answer.
    fn ask_primary(&self, sql: &str) -> Command {
        let mut client = self.directory.command(self.dialect.client);
        client.args(self.primary_arguments().split(' ')).env("MYSQL_PWD", &*self.password);
        client.args(["--vertical", "--execute", sql]);
        client
    }
}

pub(super) async fn dump_command(
    installation: &Installation,
    cluster: ClusterId,
    ending: &str,
) -> Result<Command, Error> {
    let dialect = dialect_of(installation);
    let mut command = Directory::find(dialect, installation, cluster).await?.command("/bin/sh");
    command.args(["-ec", &format!("\"$@\"{ending}"), "sh"]);
    command.args(dialect.dump.split(' ')).args(LOCAL_LOGIN).args(dialect.dump_for_backup);
    Ok(command)
}

pub(super) async fn data_directory(
    installation: &Installation,
    cluster: ClusterId,
) -> Result<PathBuf, Error> {
    Ok(Directory::find(dialect_of(installation), installation, cluster).await?.data)
}

pub(super) async fn survey(installation: &Installation, cluster: ClusterId) -> Result<Survey, Error> {
    let directory = Directory::find(dialect_of(installation), installation, cluster).await?;
    super::disk::survey(
        &directory.data,
        directory.inspect()?,
        directory.command("/bin/sh"),
        directory.inner_data(),
    )
    .await
}

fn dialect_of(installation: &Installation) -> &'static Dialect {
    if installation.is_mysql() { &mysql::MYSQL } else { &sql::MARIADB }
}

/// Reads the output of `mariadbd --version`.
fn version(text: &str) -> Option<[u16; 3]> {
    let mut numbers = text
        .split_once("Ver ")?
        .1
        .split(|c: char| !c.is_ascii_digit())
        .map_while(|number| number.parse().ok());
    Some([numbers.next()?, numbers.next()?, numbers.next()?])
}

/// `None` while the server starts or stops.
fn advice(dialect: &Dialect, error: &str) -> Option<String> {
    if error.contains("Access denied") {
        return Some(format!("stead needs an account. Run there: {}", dialect.account));
    }
    (!error.starts_with(NOT_LISTENING)).then(|| error.into())
}
