//! What a session that is already open does not show: a postmaster that accepts no new one, and why a copy stands still.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use stead_proto::features::database::spec::cluster_of_unit;
use tokio::task::JoinSet;

use super::Postgres;
use crate::features::database::error::Error;
use crate::features::database::program::print;
use crate::features::database::session::Session;

const LOG_IN_EVERY: Duration = Duration::from_secs(5);
/// A login starts two processes, which takes a while on a busy server.
const LOG_IN_PATIENCES: u32 = 3;
const LOG_TAIL_BYTES: u64 = 4_096;
/// A copy needs at least the primary's values of these. Each with its name in the output of `pg_controldata`.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections"),
    ("max_worker_processes", "max_worker_processes"),
    ("max_wal_senders", "max_wal_senders"),
    ("max_prepared_transactions", "max_prepared_xacts"),
    ("max_locks_per_transaction", "max_locks_per_xact"),
];

/// The agent's last login. A refusal is an answer too.
#[derive(Default)]
pub(super) struct Login {
    /// At which postmaster, and when it began.
    begun: Option<(Pid, Instant)>,
    running: JoinSet<()>,
}

impl Postgres {
    /// Logs in every few seconds, in the background. Fails while that gets no answer.
    pub(super) fn check_login(&mut self) -> Result<(), Error> {
        let Some(postmaster) = &self.postmaster else { return Ok(()) };
        let begun = self.login.begun.filter(|(pid, _)| *pid == postmaster.pid).map(|(_, at)| at.elapsed());
        self.login.running.try_join_next();
        match begun {
            Some(age) if !self.login.running.is_empty() && age >= self.patience * LOG_IN_PATIENCES => {
                Err(Error::Timeout)
            }
            Some(age) if !self.login.running.is_empty() || age < LOG_IN_EVERY => Ok(()),
            // The agent's own session has just logged in.
            None => {
                self.login = Login { begun: Some((postmaster.pid, Instant::now())), running: JoinSet::new() };
                Ok(())
            }
            Some(_) => {
                let mut session = Session::open(self.psql(postmaster))?;
                self.login = Login { begun: Some((postmaster.pid, Instant::now())), running: JoinSet::new() };
                self.login.running.spawn(async move {
                    let _refused = session.query("select").await;
                    session.close().await;
                });
                Ok(())
            }
        }
    }

    /// Why a copy does not apply the log, and what to do.
    pub(super) async fn explain_pause(&mut self) -> Result<String, Error> {
        let [data, _] = self.directory.inner_paths();
        let control = print(self.command("pg_controldata").arg(data)).await?;
        for (setting, label) in LIMITS {
            let needed = control
                .lines()
                .find_map(|line| line.strip_prefix(label)?.rsplit(' ').next()?.parse::<u32>().ok());
            let own = self.query(&format!("show {setting}"), self.patience).await?.parse().ok();
            if let Some(needed) = needed.filter(|needed| Some(*needed) > own) {
                return Ok(format!(
                    "the copy stands still, because the primary has {setting} = {needed}. Write that into its postgresql.conf too, and \
                     restart PostgreSQL there"
                ));
            }
        }
        Ok("somebody has paused the copy. Run there: select pg_wal_replay_resume()".into())
    }

    /// Why Debian's unit has not started. systemd knows only that it has not.
    pub(super) fn last_fatal_line(&self) -> Option<String> {
        let (version, name) = cluster_of_unit(self.unit.as_deref()?)?;
        // The directory is writable for PostgreSQL's user.
        let mut options = std::fs::File::options();
        options.read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let mut log = options.open(format!("/var/log/postgresql/postgresql-{version}-{name}.log")).ok()?;
        log.seek(SeekFrom::Start(log.metadata().ok()?.len().saturating_sub(LOG_TAIL_BYTES))).ok()?;
        let mut tail = Vec::new();
        log.take(LOG_TAIL_BYTES).read_to_end(&mut tail).ok()?;
        fatal_line(&String::from_utf8_lossy(&tail))
    }
}

/// The last fatal error of the server itself, with its detail. Those of sessions name a user, and may quote data.
fn fatal_line(log: &str) -> Option<String> {
    let (_, last) = log.rsplit_once("] FATAL:")?;
    let mut lines = last.lines();
    let error = lines.next()?.trim();
    let detail = lines.next().and_then(|line| line.split_once("] DETAIL:")).map(|(_, detail)| detail.trim());
    Some(detail.map_or_else(|| error.into(), |detail| format!("{error}: {detail}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_a_failed_start_is_found_among_the_errors_of_sessions() {
        let log = "12:00 UTC [7] FATAL:  recovery aborted because of insufficient parameter settings\n\
                   12:00 UTC [7] DETAIL:  max_connections = 100 is a lower setting than on the primary server, where its value was 200.\n\
                   12:00 UTC [8] shop@shop FATAL:  the database system is starting up\n";
        let line = fatal_line(log).unwrap();
        assert!(line.starts_with("recovery aborted") && line.ends_with("its value was 200."), "{line}");
    }
}
