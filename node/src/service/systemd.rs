//! Reads a systemd unit's state before a restart.

use crate::base::program;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::process::Command;

/// systemd answers within milliseconds unless it is busy.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// How long a unit has been starting or running. `None` if it is neither, or if there is no systemd.
///
/// # Errors
/// If systemd does not answer in time. On so busy a server, the unit may well be starting.
pub(crate) async fn time_since_start(unit: &str) -> Result<Option<Duration>, program::Error> {
    const PROPERTIES: &str = "--property=ActiveState,SubState,StateChangeTimestampMonotonic";
    let mut command = Command::new("systemctl");
    command.args(["show", PROPERTIES, "--", unit]);
    match program::run(&mut command, "", ANSWER_WITHIN).await {
        Ok(shown) => {
            let now =
                clock_gettime(ClockId::Monotonic).try_into().expect("the time since boot is not negative");
            Ok(read(&shown.stdout, now))
        }
        Err(error @ program::Error::Timeout { .. }) => Err(error),
        Err(program::Error::Start { .. } | program::Error::Wait(_)) => Ok(None),
    }
}

fn read(shown: &str, now: Duration) -> Option<Duration> {
    let value = |key: &str| shown.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let changed_us = value("StateChangeTimestampMonotonic")?.parse().ok()?;
    let lives = match value("ActiveState")? {
        // In `auto-restart` the unit is only waiting, so restarting it now is faster.
        "activating" => !value("SubState")?.starts_with("auto-restart"),
        "active" | "reloading" | "deactivating" => true,
        _ => false,
    };
    lives.then(|| now.saturating_sub(Duration::from_micros(changed_us)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_starting_or_running_unit_has_an_age() {
        let now = Duration::from_secs(100);
        for (active, sub, lives) in [
            ("activating", "start", true),
            ("activating", "auto-restart", false),
            ("activating", "auto-restart-queued", false),
            ("active", "running", true),
            ("deactivating", "stop-sigterm", true),
            ("failed", "failed", false),
            ("inactive", "dead", false),
        ] {
            let shown =
                format!("ActiveState={active}\nSubState={sub}\nStateChangeTimestampMonotonic=97000000\n");
            assert_eq!(read(&shown, now), lives.then_some(Duration::from_secs(3)), "{active} {sub}");
        }
        for shown in ["", "ActiveState=active\n", "Unit web.service could not be found.\n"] {
            assert_eq!(read(shown, now), None, "{shown:?}");
        }
    }
}
