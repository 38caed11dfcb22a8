//! Makes an orderly shutdown or reboot of the machine a planned move.
//!
//! systemd stops all services at once, unless they are ordered. The agent's own unit cannot be ordered after the site's: at boot it
//! would wait for them. So the agent starts a transient unit after `multi-user.target`, which stops before any service does.

use crate::base::program;
use std::time::Duration;

use tokio::process::Command;

const REGISTER_WITHIN: Duration = Duration::from_secs(10);
/// Sends SIGUSR1, and waits for the agent's end. It has no `$`, because `systemctl daemon-reload` doubles those of a transient unit.
const STOP: &str = "ExecStop=-/bin/sh -c 'systemctl is-system-running | grep -qx stopping \
    && systemctl kill --kill-who main --signal USR1 stead && systemctl show --value --property MainPID stead \
    | grep -vx 0 | xargs -I PID tail --pid PID --sleep-interval 0.02 --follow /dev/null'";

/// Starts the transient unit if this agent is `stead.service`. It lasts until the shutdown.
pub(super) async fn register() {
    let groups = tokio::fs::read_to_string("/proc/self/cgroup").await.unwrap_or_default();
    if !groups.lines().any(|group| group.ends_with("/stead.service")) {
        return;
    }
    // That of an earlier agent may have another command.
    let _ =
        program::run(Command::new("systemctl").args(["stop", "stead-shutdown"]), "", REGISTER_WITHIN).await;
    let mut command = Command::new("systemd-run");
    command.args(["--unit=stead-shutdown", "--description=Hand the site over before a shutdown"]);
    for property in ["After=multi-user.target stead.service", "TimeoutStopSec=90", STOP] {
        command.args(["--property", property]);
    }
    command.args(["--no-block", "--remain-after-exit", "/bin/true"]);
    let result = program::run(&mut command, "", REGISTER_WITHIN).await;
    tracing::debug!(?result, "asked systemd to announce a shutdown");
}
