//! Runs a service's restart command, and supervises it if it stays in the foreground. Any start since the
//! service was last healthy gets minutes to become ready, because another restart would only delay it.
//!
//! **Invariant.** At most one command runs. Before the next starts, the previous process group gets SIGTERM
//! and, [`GRACE`](super::process::GRACE) later, SIGKILL. If a command exits by itself its children are left
//! running: they may be daemons.

use super::process::start_service;
use super::starting::is_starting;
use super::{Children, systemd};
use crate::base::program::{GRACE, Program};
use crate::host::recent::Freshness;
use crate::host::units::Unit;
use crate::host::work;
use crate::log_events;
use std::time::Duration;
use stead_proto::id::Name;
use stead_proto::service::RestartHow;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// The time for a start that a command such as `docker restart` has only ordered. It is shorter than for others, because the agent
/// does not see whether that service has ended again.
const UNSEEN_START_MAX: Duration = Duration::from_secs(180);

/// A handle to a service's restart task. Dropping it leaves the command running.
#[derive(Debug)]
pub(super) struct Restarter {
    controls: mpsc::Sender<Control>,
    task: JoinHandle<()>,
}

#[derive(Debug)]
enum Control {
    Restart(RestartRequest),
    Finish(Children),
}

#[derive(Debug)]
pub(super) struct RestartRequest {
    pub(super) how: RestartHow,
    /// The number of this restart since the service was last stable.
    pub(super) attempt: u32,
    /// When the service was last healthy, if ever.
    pub(super) healthy_at: Option<Instant>,
    /// Whether a unit that somebody has stopped stays so.
    pub(super) is_left_to_operator: bool,
}

struct RestartTask {
    service: Name,
    /// The running command and its start time.
    group: Option<(Program, Instant)>,
    /// The start time of the last command, if that has ended with success.
    ordered_at: Option<Instant>,
}

impl Restarter {
    pub(super) fn start(service: Name) -> Self {
        let (controls, receiver) = mpsc::channel(1);
        let state = RestartTask { service, group: None, ordered_at: None };
        Self { controls, task: tokio::spawn(state.run(receiver)) }
    }

    /// Requests a restart, unless one is already queued.
    pub(super) fn restart(&self, request: RestartRequest) {
        let _ = self.controls.try_send(Control::Restart(request));
    }

    /// Ends the task, and stops the command if `children` says so.
    pub(super) async fn finish(self, children: Children) {
        let published = timeout(4 * GRACE, self.controls.send(Control::Finish(children))).await;
        if published.is_ok() {
            let _ = timeout(4 * GRACE, self.task).await;
        }
    }
}

impl RestartTask {
    async fn run(mut self, mut controls: mpsc::Receiver<Control>) {
        loop {
            tokio::select! {
                control = controls.recv() => match control {
                    Some(Control::Restart(request)) => self.restart(&request).await,
                    Some(Control::Finish(Children::Stop)) => return self.stop().await,
                    Some(Control::Finish(Children::Leave)) | None => return,
                },
                () = ended(self.group.as_mut()) => self.reap().await,
            }
        }
    }

    async fn restart(&mut self, request: &RestartRequest) {
        let RestartRequest { how, attempt, healthy_at, .. } = request;
        if self.is_still_starting(how, *healthy_at).await {
            tracing::debug!(service = %self.service, "the service is still starting: not restarting it");
            return;
        }
        if is_stopped_on_purpose(request).await {
            tracing::debug!(service = %self.service, "somebody has stopped the service: not restarting it");
            return;
        }
        self.stop().await;
        self.ordered_at = None;
        let command = command(how);
        match start_service(&command, &self.service) {
            Ok(group) => {
                tracing::info!(
                    event = %log_events::SERVICE_RESTARTED,
                    service = %self.service, attempt, ?command, "restarting the service"
                );
                self.group = Some((group, Instant::now()));
            }
            Err(error) => {
                let program = command.first().map_or("", AsRef::as_ref);
                let error =
                    super::start_failure::explain(program, &error).unwrap_or_else(|| error.to_string());
                tracing::warn!(service = %self.service, ?command, %error, "cannot start the restart command");
            }
        }
    }

    async fn is_still_starting(&self, how: &RestartHow, healthy_at: Option<Instant>) -> bool {
        let age = match (how, &self.group) {
            (RestartHow::Unit(unit), _) => match systemd::time_since_start(unit).await {
                Ok(age) => age,
                Err(error) => {
                    tracing::warn!(service = %self.service, %error, "cannot tell whether the service is starting: not restarting it");
                    return true;
                }
            },
            (RestartHow::Command(_), Some((_, since))) => Some(since.elapsed()),
            (RestartHow::Command(_), None) => {
                self.ordered_at.map(|at| at.elapsed()).filter(|age| *age < UNSEEN_START_MAX)
            }
        };
        age.is_some_and(|age| is_starting(age, healthy_at))
    }

    async fn stop(&mut self) {
        if let Some((group, _)) = self.group.take() {
            group.stop().await;
        }
    }

    async fn reap(&mut self) {
        let Some((mut group, since)) = self.group.take() else { return };
        match group.wait().await {
            Ok(status) if status.success() => {
                self.ordered_at = Some(since);
                tracing::debug!(service = %self.service, "the restart command finished");
            }
            Ok(status) => tracing::warn!(service = %self.service, %status, "the restart command failed"),
            Err(error) => {
                tracing::warn!(service = %self.service, %error, "cannot get the exit status of the restart command")
            }
        }
    }
}

/// A unit that has not worked for as long as anybody's work is waited for has been forgotten.
async fn is_stopped_on_purpose(request: &RestartRequest) -> bool {
    let RestartHow::Unit(unit) = &request.how else { return false };
    let is_recent = request.healthy_at.is_some_and(|at| at.elapsed() < work::AWAITED_FOR);
    request.is_left_to_operator
        && is_recent
        && Unit::of(unit, Freshness::New).await.is_ok_and(|unit| unit.is_stopped_in_order())
}

async fn ended(group: Option<&mut (Program, Instant)>) {
    match group {
        Some((group, _)) => group.ended().await,
        None => std::future::pending().await,
    }
}

fn command(how: &RestartHow) -> Vec<&str> {
    match how {
        RestartHow::Unit(unit) => vec!["systemctl", "restart", "--no-block", "--", unit],
        RestartHow::Command(command) => command.iter().map(String::as_str).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_restarted_without_waiting_for_it() {
        let unit = RestartHow::Unit("web.service".into());
        assert_eq!(command(&unit), ["systemctl", "restart", "--no-block", "--", "web.service"]);
    }
}
