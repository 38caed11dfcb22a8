//! Tells a database that is starting from one that has stopped or hangs.
//!
//! An image's entry point or a unit's `ExecStartPre` may work for long before the server's process appears. So Docker and systemd are
//! asked, which also know of starts that others have ordered.
//!
//! **Invariant.** A start that began after the server's last answer is left alone for minutes.

use std::time::Duration;

use rustix::process::Pid;
use tokio::time::Instant;

use super::container::Container;
use super::disk::until;
use super::error::Error;
use crate::base::process::age;
use crate::service::starting::is_starting;
use crate::service::systemd;

const ASK_EVERY: Duration = Duration::from_secs(2);
/// A container ends a moment after its server, and Docker may then start it again. Or that server was a temporary one of the entry point,
/// and the real one follows. A stop would hit either start.
const CONTAINER_DECIDES_WITHIN: Duration = Duration::from_secs(10);
/// A container whose settings are wrong has usually ended by then.
const PROCESS_WITHIN: Duration = Duration::from_secs(2);

/// What runs the server.
#[derive(Clone, Copy)]
pub(super) enum Supervisor<'a> {
    Docker(&'a Container),
    Systemd(&'a str),
    Nobody,
}

#[derive(Default)]
pub(super) struct Startup {
    answered_at: Option<Instant>,
    /// Whether a start was under way when that was last known, and when that was.
    known: Option<(bool, Instant)>,
}

impl Startup {
    /// The look that finds a crash soon after this waits for no supervisor.
    pub(super) fn note_answer(&mut self) {
        self.answered_at = Some(Instant::now());
        self.known = Some((false, Instant::now()));
    }

    /// Whether this process of the server is young, and has never answered.
    pub(super) fn is_process_starting(&self, pid: Pid) -> bool {
        age(pid).is_some_and(|age| is_starting(age, self.answered_at))
    }

    /// For a look at a server without a process. The answer may be some seconds old.
    pub(super) async fn seems_under_way(&mut self, supervisor: Supervisor<'_>) -> bool {
        let before = self.known.is_some_and(|(was_under_way, _)| was_under_way);
        if self.known.is_some_and(|(_, at)| at.elapsed() < ASK_EVERY) {
            return before;
        }
        let is_under_way = self.is_under_way(supervisor).await.unwrap_or(before);
        self.known = Some((is_under_way, Instant::now()));
        is_under_way
    }

    /// Ask this just before anything that would end a start.
    pub(super) async fn is_under_way(&mut self, supervisor: Supervisor<'_>) -> Result<bool, Error> {
        let age = match supervisor {
            Supervisor::Docker(container) => container.first_process().await?.and_then(age),
            Supervisor::Systemd(unit) => systemd::time_since_start(unit).await?,
            Supervisor::Nobody => None,
        };
        let is_under_way = age.is_some_and(|age| is_starting(age, self.answered_at));
        self.known = Some((is_under_way, Instant::now()));
        Ok(is_under_way)
    }

    /// Starts the container unless it is starting. One that runs on without a working server is stopped first.
    pub(super) async fn start_container(
        &mut self,
        container: &Container,
        has_server: impl Fn() -> bool,
    ) -> Result<(), Error> {
        if let Some(first) = container.first_process().await? {
            if self.is_process_starting(first) {
                self.known = Some((true, Instant::now()));
                return Ok(());
            }
            if !until(CONTAINER_DECIDES_WITHIN, || age(first).is_none() || has_server()).await {
                container.stop_or_kill_after(1).await?;
            }
        }
        container.start().await?;
        if until(PROCESS_WITHIN, has_server).await || self.is_under_way(Supervisor::Docker(container)).await?
        {
            return Ok(());
        }
        Err(Error::Refused(format!("it does not run. See `docker logs {}`", container.name)))
    }
}
