//! Exponential backoff for an agent that keeps failing.
//!
//! systemd restarts the agent after one second, without limit, because the operator may be away. A lasting
//! error, such as one in agent.toml, would fill the log for weeks. So the agent waits before it exits, twice
//! as long after each failure.

use crate::output::note;
use std::env;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

/// The longest wait: systemd allows 90 s for a start.
const MAX: Duration = Duration::from_secs(60);
/// The backoff resets after this long without a failure.
const RESET_AFTER: Duration = Duration::from_secs(90);
/// Stores the next wait in seconds, in systemd's runtime directory, which survives a restart.
const FILE: &str = "next-wait";

/// Waits if the agent runs under systemd and also failed recently. SIGTERM ends the wait.
pub(super) fn before_next_start() {
    let Some(directory) = env::var_os("RUNTIME_DIRECTORY") else { return };
    let file = PathBuf::from(directory).join(FILE);
    let wait = due(&file).unwrap_or_default();
    let next = (wait * 2).clamp(Duration::from_secs(1), MAX);
    if fs::write(&file, next.as_secs().to_string()).is_err() || wait.is_zero() {
        return;
    }
    if let Err(error) = sleep(wait) {
        note(&format!("Cannot delay the agent's restart: {error}."));
    }
}

fn due(file: &Path) -> Option<Duration> {
    let age = fs::metadata(file).ok()?.modified().ok()?.elapsed().ok()?;
    let wait_s = fs::read_to_string(file).ok()?.parse().ok()?;
    (age < RESET_AFTER).then(|| Duration::from_secs(wait_s).min(MAX))
}

#[tokio::main(flavor = "current_thread")]
async fn sleep(wait: Duration) -> io::Result<()> {
    let mut ends = signal(SignalKind::terminate())?;
    note(&format!("The agent failed again: the next start is in {} s.", wait.as_secs()));
    let _ = timeout(wait, ends.recv()).await;
    Ok(())
}
