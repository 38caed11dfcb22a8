//! Makes an orderly shutdown or reboot of the machine a planned move.
//!
//! systemd stops all services at once, unless they are ordered. The agent's own unit cannot be ordered after the site's: at boot it
//! would wait for them. So the agent starts a transient unit after `multi-user.target`, which stops before any service does.

use std::sync::Arc;
use std::time::Duration;

use stead_proto::id::NodeId;
use stead_proto::site::database::DatabaseSpec;
use stead_proto::state::State;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// A copy leaves within its `patience`. Without a majority, nothing would ever change.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(8);
/// The move of the endpoint would cut the requests that have waited for the new primary.
const WAITING_REQUESTS_END_WITHIN: Duration = Duration::from_secs(1);
const REGISTER_WITHIN: Duration = Duration::from_secs(10);
/// Sends SIGUSR1, and waits for the agent's end. systemd reads `$$` as `$`.
const STOP: &str = "ExecStop=-/bin/sh -c 'systemctl is-system-running | grep -qx stopping \
    && pid=$$(systemctl show --value --property MainPID stead) && [ $$pid != 0 ] \
    && kill -USR1 $$pid && tail --pid $$pid --sleep-interval 0.02 --follow /dev/null'";

/// Starts the transient unit if this agent is `stead.service`. It lasts until the shutdown.
pub(super) async fn register() {
    let groups = tokio::fs::read_to_string("/proc/self/cgroup").await.unwrap_or_default();
    if !groups.lines().any(|group| group.ends_with("/stead.service")) {
        return;
    }
    let mut command = Command::new("systemd-run");
    command.args(["--unit=stead-shutdown", "--description=Hand the site over before a shutdown"]);
    for property in ["After=multi-user.target stead.service", "TimeoutStopSec=20", STOP] {
        command.args(["--property", property]);
    }
    command.args(["--no-block", "--remain-after-exit", "/bin/true"]).kill_on_drop(true);
    // It also fails if an earlier agent has started the unit.
    let result = timeout(REGISTER_WITHIN, command.output()).await;
    tracing::debug!(?result, "asked systemd to announce a shutdown");
}

/// Completes once no database waits for this server, or after a time limit.
pub(super) async fn leave_databases(
    me: NodeId,
    mut states: watch::Receiver<Arc<State>>,
    is_shutting_down: &watch::Sender<bool>,
) {
    let was_primary = states.borrow().databases.values().any(|record| record.primary == me);
    is_shutting_down.send_replace(true);
    let has_left = states.wait_for(|state| {
        let waits = |(name, spec): (_, &DatabaseSpec)| {
            state.databases.get(name).is_some_and(|record| record.waits_for(me, spec.engine()))
        };
        !state.site.databases.iter().any(waits)
    });
    if timeout(HAND_OVER_WITHIN, has_left).await.is_err() {
        tracing::warn!("the shutdown goes on, although a database still depends on this server");
    } else if was_primary {
        sleep(WAITING_REQUESTS_END_WITHIN).await;
    }
}
