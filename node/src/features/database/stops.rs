//! Leaves a database stopped while the operator or his script wants that, as for a copy of its files. Without the relay, no copy takes
//! over meanwhile, so his server behaves as it would without stead.
//!
//! A script has no login, and may be any program. So the way in which the database has ended decides: an orderly stop is somebody's
//! work, and a crash is not.
//!
//! **Invariant.** Only a database that has run since the boot, and that the agent has not stopped, is left stopped. Each wait has a bound.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use stead_proto::features::database::{Action, Server};
use stead_proto::id::Name;

use crate::host::containers::Inspected;
use crate::host::recent::Freshness;
use crate::host::units::Unit;
use crate::host::{Root, work};

/// The site waits for work for 15 minutes. The start comes just in time to spare it a move.
const STOP_MAX: Duration = Duration::from_secs(870);
/// `pg_upgrade` stops and starts the old cluster, and copies its files in between. A start would spoil that.
const UPGRADE_MAX: Duration = Duration::from_hours(6);
/// The kernel keeps 15 characters of a name.
const UPGRADE_PROGRAMS: [&str; 2] = ["pg_upgrade", "pg_upgradeclust"];
/// The pause between two commands of a script, one of which makes a container.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// A longer stop is no restart.
const RESTART_MAX: Duration = Duration::from_secs(60);
/// A container that runs on for longer without its server needs a restart.
const DECIDES_WITHIN: Duration = Duration::from_secs(10);
const ASK_EVERY: Duration = Duration::from_millis(250);
const RUNNING: &str = "running";
const STOPPED: &str = "stopped";

/// Why a database does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    InOrder,
    Crash,
    /// Its container is new, and has never run.
    Created,
    /// Its container or unit is still there. It ends a moment after the server, and only then tells why.
    Undecided,
    /// Its files show no orderly stop. They may also be half restored.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It has not run since the boot, or the agent has stopped it.
    Ours,
    Running,
    Stopped {
        at: SystemTime,
    },
}

pub(super) struct Stops {
    /// It has the state for the next agent. A reboot removes it.
    file: PathBuf,
    state: State,
    answered_at: Option<Instant>,
    worked_at: Option<Instant>,
    /// When it was last found stopped in order, and within its time.
    left_at: Option<Instant>,
    undecided_since: Option<Instant>,
}

impl Ending {
    pub(super) async fn of_container(name: &str) -> Self {
        match Inspected::find(name).await {
            Ok(Some(container)) if container.has_failed() => Self::Crash,
            Ok(Some(container)) => match container.status() {
                "exited" | "removing" | "paused" => Self::InOrder,
                "created" => Self::Created,
                "running" => Self::Undecided,
                _ => Self::Unknown,
            },
            Ok(None) => Self::InOrder,
            // Somebody has stopped Docker itself.
            Err(error) if error.kind() == ErrorKind::NotConnected => Self::InOrder,
            Err(_) => Self::Unknown,
        }
    }

    pub(super) async fn of_unit(name: &str) -> Self {
        let Ok(unit) = Unit::of(name, Freshness::New).await else { return Self::Unknown };
        match unit.state() {
            // Also after `mariadb-admin shutdown`.
            "inactive" => Self::InOrder,
            "deactivating" | "failed" if unit.was_told_to_stop() => Self::InOrder,
            "failed" => Self::Crash,
            "active" | "deactivating" => Self::Undecided,
            _ => Self::Unknown,
        }
    }
}

impl Stops {
    pub(super) fn load(run_dir: &Path, name: &Name) -> Self {
        let file = run_dir.join(format!("database-{name}.stop"));
        let changed_at = fs::metadata(&file).and_then(|file| file.modified());
        let state = match (fs::read_to_string(&file).as_deref(), changed_at) {
            (Ok(RUNNING), _) => State::Running,
            (Ok(STOPPED), Ok(at)) => State::Stopped { at },
            _ => State::Ours,
        };
        Self { file, state, answered_at: None, worked_at: None, left_at: None, undecided_since: None }
    }

    /// Whether visitors probably wait for the database to come back.
    pub(super) fn is_restarting(&self) -> bool {
        self.state != State::Ours && self.answered_at.is_some_and(|at| at.elapsed() < RESTART_MAX)
    }

    /// Whether the last look has found somebody's work, for which the site should wait.
    pub(super) const fn is_work(&self) -> bool {
        self.left_at.is_some()
    }

    /// Call it before each action.
    pub(super) fn take_action(&mut self, action: &Action) {
        let stops_it = matches!(action, Action::Stop | Action::Kill | Action::Rewind | Action::Copy { .. });
        // MariaDB is restarted for its settings.
        if stops_it || *action == Action::Configure {
            self.change(State::Ours);
        }
    }

    /// Call it after each look. `ending` is awaited only if the answer depends on it.
    pub(super) async fn is_left_stopped(
        &mut self,
        server: &Server,
        ending: impl Future<Output = Ending>,
    ) -> bool {
        if server.position().is_some() {
            self.change(State::Running);
            self.answered_at = Some(Instant::now());
            self.left_at = None;
            self.undecided_since = None;
            return false;
        }
        if self.state == State::Ours {
            return false;
        }
        if self.left_at.is_some_and(|at| at.elapsed() < ASK_EVERY) {
            return true;
        }
        let ending = ending.await;
        self.left_at = self.judge(ending).then(Instant::now);
        if ending == Ending::Undecided && *server == Server::Stopped {
            let since = self.undecided_since.get_or_insert_with(Instant::now);
            return self.left_at.is_some() || since.elapsed() < DECIDES_WITHIN;
        }
        self.left_at.is_some()
    }

    fn judge(&mut self, ending: Ending) -> bool {
        match ending {
            Ending::InOrder if self.state == State::Running => {
                self.change(State::Stopped { at: SystemTime::now() })
            }
            Ending::InOrder | Ending::Undecided | Ending::Unknown => {}
            Ending::Crash => self.change(State::Running),
            Ending::Created => return self.is_about_to_be_started(),
        }
        let State::Stopped { at } = self.state else { return false };
        let stopped_for = at.elapsed().unwrap_or(Duration::MAX);
        stopped_for < STOP_MAX || (stopped_for < UPGRADE_MAX && is_upgrade_running())
    }

    /// `docker compose up` starts the container that it has made. A sync leaves that to the agent.
    fn is_about_to_be_started(&mut self) -> bool {
        if self.worked_at.is_none() || work::under_way(&Root::of_this_server()).is_some() {
            self.worked_at = Some(Instant::now());
        }
        let is_recent = |at: Option<Instant>, bound| at.is_some_and(|at| at.elapsed() < bound);
        is_recent(self.worked_at, PAUSE_MAX) && is_recent(self.answered_at, RESTART_MAX)
    }

    fn change(&mut self, state: State) {
        if std::mem::replace(&mut self.state, state) == state {
            return;
        }
        self.worked_at = None;
        self.left_at = None;
        // Without the file, the next agent starts the database.
        let _ = match state {
            State::Ours => fs::remove_file(&self.file),
            State::Running => fs::write(&self.file, RUNNING),
            State::Stopped { .. } => fs::write(&self.file, STOPPED),
        };
    }
}

fn is_upgrade_running() -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut names = processes.filter_map(|process| fs::read_to_string(process.path().join("comm")).ok());
    names.any(|name| UPGRADE_PROGRAMS.contains(&name.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::database::Standby;

    fn agent(run_dir: &Path) -> Stops {
        Stops::load(run_dir, &"main".parse().unwrap())
    }

    async fn running(run_dir: &Path) -> Stops {
        let mut stops = agent(run_dir);
        stops.is_left_stopped(&Server::Standby(Standby::default()), std::future::pending()).await;
        stops
    }

    async fn is_left(stops: &mut Stops, ending: Ending) -> bool {
        stops.left_at = None;
        stops.is_left_stopped(&Server::Stopped, async { ending }).await
    }

    #[tokio::test]
    async fn an_orderly_stop_is_left_alone_and_a_crash_is_not() {
        for (ending, expected) in [(Ending::InOrder, true), (Ending::Crash, false), (Ending::Unknown, false)]
        {
            let run_dir = tempfile::tempdir().unwrap();
            assert_eq!(is_left(&mut running(run_dir.path()).await, ending).await, expected, "{ending:?}");
        }
    }

    #[tokio::test]
    async fn a_container_that_outlives_its_server_is_not_started_before_it_has_told_why() {
        for (ending, expected) in [(Ending::InOrder, true), (Ending::Crash, false)] {
            let run_dir = tempfile::tempdir().unwrap();
            let mut stops = running(run_dir.path()).await;
            assert!(is_left(&mut stops, Ending::Undecided).await && !stops.is_work());
            assert_eq!([is_left(&mut stops, ending).await, stops.is_work()], [expected; 2], "{ending:?}");
        }
    }

    #[tokio::test]
    async fn a_stop_outlasts_the_agent_and_the_replacement_of_the_files_but_not_its_bound() {
        let run_dir = tempfile::tempdir().unwrap();
        let mut first = running(run_dir.path()).await;
        assert!(is_left(&mut first, Ending::InOrder).await);
        assert!(is_left(&mut agent(run_dir.path()), Ending::Unknown).await);

        fs::File::open(&first.file).unwrap().set_modified(SystemTime::now() - UPGRADE_MAX).unwrap();
        assert!(!is_left(&mut agent(run_dir.path()), Ending::InOrder).await);
    }

    #[tokio::test]
    async fn a_database_is_started_after_a_boot_and_after_a_stop_by_the_agent() {
        let run_dir = tempfile::tempdir().unwrap();
        assert!(!is_left(&mut agent(run_dir.path()), Ending::InOrder).await);

        let mut stops = running(run_dir.path()).await;
        stops.take_action(&Action::Stop);
        assert!(!is_left(&mut stops, Ending::InOrder).await);
        assert!(!is_left(&mut agent(run_dir.path()), Ending::InOrder).await);
    }
}
