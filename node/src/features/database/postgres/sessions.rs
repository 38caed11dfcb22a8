//! Ends the application's sessions before a switchover, each while it is unused.
//!
//! **Invariant.** A session's process is paused from the last look at it until its end. Otherwise it could pass a
//! pool's test in between, and the query after that would fail.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{Postgres, sql};
use crate::features::database::drain::Drain;
use crate::features::database::error::Error;

/// A paused process may hold a lock that the agent's query needs.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// It goes on when this is dropped.
struct Paused(Pid);

impl Postgres {
    /// Whatever is left is cut by the shutdown.
    pub(super) async fn drain(&mut self) {
        let mut drain = Drain::default();
        while let Some(idle_ms) = drain.next_round().await
            && self.end_unused(&sql::sessions(idle_ms)).await.unwrap_or(true)
        {}
    }

    /// Returns whether there was any session.
    async fn end_unused(&mut self, sessions: &str) -> Result<bool, Error> {
        let before = self.query(sessions, self.patience).await?;
        let pause = |number| Some((number, Paused::new(self.directory.process(number)?)));
        let paused = Vec::from_iter(unused(&before).filter_map(pause));
        if !paused.is_empty() {
            let now = self.query(sessions, PAUSE_MAX).await?;
            for (_, Paused(pid)) in
                paused.iter().filter(|(number, _)| unused(&now).any(|other| other == *number))
            {
                let _ = kill_process(*pid, Signal::TERM);
            }
        }
        Ok(!before.is_empty())
    }
}

/// The numbers of their processes, from the answer to [`sql::sessions`].
fn unused(rows: &str) -> impl Iterator<Item = &str> {
    rows.lines().filter_map(|row| row.strip_suffix("|t"))
}

impl Paused {
    /// Signals fail only if the process has ended.
    fn new(pid: Pid) -> Self {
        let _ = kill_process(pid, Signal::STOP);
        Self(pid)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}
