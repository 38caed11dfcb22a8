//! How often a job that fails its check is checked: rarely on a standby, where it is stopped, and often while visitors wait for its start.

use std::collections::BTreeSet;
use std::time::Duration;
use stead_proto::features::forwarding::limits::START_AWAITED_FOR;
use stead_proto::id::Name;
use stead_proto::service::{Check, Service};
use tokio::sync::watch;
use tokio::time::Instant;

const ON_STANDBY: Duration = Duration::from_secs(60);
/// The longer a start takes, the rarer the checks.
const CHECKS_PER_WAIT: u32 = 30;
const PAUSE_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub(super) struct JobPace {
    /// The endpoints that this server holds, if it is in a mesh.
    held: Option<watch::Receiver<BTreeSet<Name>>>,
    moved_at: Option<Instant>,
}

impl JobPace {
    pub(super) const fn new(held: watch::Receiver<BTreeSet<Name>>) -> Self {
        Self { held: Some(held), moved_at: None }
    }

    /// Ends when an endpoint has come or gone.
    pub(super) async fn moved(&mut self) {
        if let Some(held) = &mut self.held
            && held.changed().await.is_ok()
        {
            self.moved_at = Some(Instant::now());
            return;
        }
        std::future::pending().await
    }

    /// Whether this is a job, and another server or none runs it.
    pub(super) fn is_on_standby(&self, service: &Service) -> bool {
        let job_and_held = service.job.as_ref().zip(self.held.as_ref());
        job_and_held.is_some_and(|(job, held)| !held.borrow().contains(&job.endpoint))
    }

    /// Whether visitors may still wait for the start after a takeover.
    pub(super) fn is_start_awaited(&self, healthy_at: Option<Instant>) -> bool {
        let is_new = |at: Instant| at.elapsed() < Duration::from_millis(START_AWAITED_FOR.as_ms());
        self.moved_at.is_some_and(|at| is_new(at) && healthy_at.is_none_or(|healthy_at| healthy_at < at))
    }

    pub(super) fn after_failure(&self, service: &Service, usual: Duration) -> Duration {
        let Some((job, held)) = service.job.as_ref().zip(self.held.as_ref()) else { return usual };
        if !held.borrow().contains(&job.endpoint) {
            return ON_STANDBY;
        }
        // A command would take the processor from the application.
        let moved_at = self.moved_at.filter(|_| !matches!(service.check, Check::Exec { .. }));
        moved_at.map_or(usual, |at| (at.elapsed() / CHECKS_PER_WAIT).max(PAUSE_MIN).min(usual))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::jobs::spec::{Job, JobTarget};

    #[tokio::test(start_paused = true)]
    async fn a_job_is_checked_often_only_just_after_a_takeover() {
        let (held, usual) = (watch::Sender::default(), Duration::from_secs(1));
        let mut pace = JobPace::new(held.subscribe());
        let mut service = Service::new("shop".parse().unwrap(), Check::http(80, "/"));
        assert_eq!(pace.after_failure(&service, usual), usual);
        service.job = Some(Job { endpoint: "www".parse().unwrap(), target: JobTarget::Check });
        assert_eq!(pace.after_failure(&service, usual), ON_STANDBY);
        held.send_replace(["www".parse().unwrap()].into());
        pace.moved().await;
        assert_eq!(pace.after_failure(&service, usual), PAUSE_MIN);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(pace.after_failure(&service, usual), usual);
    }
}
