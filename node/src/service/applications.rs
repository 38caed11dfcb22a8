//! Whether the applications behind a proxy live, found out without a request.
//!
//! Nothing in a site says to which job the proxy passes a page. But that job listens on a socket, unlike a worker. So each job that has
//! listened on this holder counts as an application, and must go on listening and taking its connections.
//!
//! **Invariant.** This alone fails no check, because the site may not need such a job. [`stead_proto::site::answers`] decides.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_proto::cron;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::answers::Life;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::host::containers::Inspected;
use crate::host::listeners::{self, Listener, Listeners};
use crate::host::recent::Freshness;
use crate::host::stops::{Condition, condition_of};
use crate::host::units::Unit;

/// Each look makes the kernel read its table of connections.
const LOOK_AT_SOCKETS_EVERY: Duration = Duration::from_secs(5);
/// The longer a job has had no listener, the rarer the search for one.
const SEARCHES_PER_WAIT: u32 = 4;
const SEARCH_EVERY_MAX: Duration = Duration::from_secs(60);
/// A job is a worker once it has run for so long without a listener. And a listener that has lasted less was only for one task.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
/// An application hangs if it has taken none of the connections that have waited for so long.
const HANGS_AFTER: Duration = Duration::from_secs(10);

/// The jobs of one endpoint, by name, since this server took it over.
#[derive(Debug, Default)]
pub(super) struct Applications(BTreeMap<String, Job>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) life: Life,
    /// The jobs that have listened, and now are stopped or dead.
    pub(super) missing: Vec<String>,
}

#[derive(Debug)]
struct Job {
    first_seen: Instant,
    role: Role,
    listeners: Listeners,
    next_look: Instant,
    /// How many connections wait, and since when that number has not fallen.
    queue: Option<(u32, Instant)>,
    is_suspended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Undecided,
    Worker,
    /// A supervisor keeps its Unix socket when the application under it has died, so a port counts for more.
    Application {
        since: Instant,
        has_port: bool,
    },
}

impl Applications {
    pub(super) async fn look(&mut self, targets: &[JobTarget]) -> Finding {
        let (mut lives, mut missing) = (Vec::new(), Vec::new());
        for target in targets.iter().filter(|target| may_listen(target)) {
            let condition = condition_of(target, Freshness::Recent).await;
            let job = self.0.entry(target.name().into()).or_insert_with(Job::new);
            if condition != Condition::Runs {
                job.take(Listeners::new(), condition);
            } else if Instant::now() >= job.next_look {
                let found = listeners_of(target, job.listeners.clone()).await;
                job.is_suspended =
                    !found.is_empty() && found.values().all(|held| listeners::is_suspended(held.process));
                job.take(found, condition);
            }
            let life = job.life(condition);
            if matches!(life, Some(Life::Stopped | Life::Dead)) {
                missing.push(target.name().into());
            }
            lives.extend(life);
        }
        let worst = [Life::Dead, Life::Stopped, Life::Unknown, Life::Alive]
            .into_iter()
            .find(|life| lives.contains(life));
        Finding { life: worst.unwrap_or(Life::Unknown), missing }
    }
}

impl Job {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            first_seen: now,
            role: Role::Undecided,
            listeners: Listeners::new(),
            next_look: now,
            queue: None,
            is_suspended: false,
        }
    }

    fn take(&mut self, found: Listeners, condition: Condition) {
        let now = Instant::now();
        self.listeners = found;
        let waiting = self.waiting().unwrap_or_default();
        self.queue = match self.queue {
            _ if waiting == 0 => None,
            Some((before, since)) if waiting >= before => Some((waiting, since)),
            Some(_) | None => Some((waiting, now)),
        };
        if condition != Condition::Runs {
            self.next_look = now;
            return;
        }
        let has_port = self.waiting().is_some();
        self.role = match self.role {
            Role::Application { since, .. }
                if self.listeners.is_empty() && since.elapsed() < SETTLED_AFTER =>
            {
                Role::Undecided
            }
            Role::Application { since, has_port: had_port } => {
                Role::Application { since, has_port: had_port || has_port }
            }
            Role::Undecided | Role::Worker if !self.listeners.is_empty() => {
                Role::Application { since: now, has_port }
            }
            Role::Undecided if self.first_seen.elapsed() < SETTLED_AFTER => Role::Undecided,
            Role::Undecided | Role::Worker => Role::Worker,
        };
        let pause = match self.role {
            Role::Application { .. } if self.listens() => LOOK_AT_SOCKETS_EVERY,
            Role::Application { .. } => Duration::ZERO,
            Role::Undecided | Role::Worker => {
                (self.first_seen.elapsed() / SEARCHES_PER_WAIT).min(SEARCH_EVERY_MAX)
            }
        };
        self.next_look = now + pause;
    }

    /// `None` if this job says nothing about the site's pages.
    fn life(&self, condition: Condition) -> Option<Life> {
        let hangs = self.is_suspended || self.queue.is_some_and(|(_, since)| since.elapsed() >= HANGS_AFTER);
        match (self.role, condition) {
            (Role::Worker, _) | (Role::Undecided, Condition::Runs) => None,
            // It may be the application, which has never come up here.
            (Role::Undecided, _) | (Role::Application { .. }, Condition::Unknown) => Some(Life::Unknown),
            (Role::Application { .. }, Condition::Runs) if self.listens() && !hangs => Some(Life::Alive),
            (Role::Application { .. }, Condition::Runs | Condition::Crashed) => Some(Life::Dead),
            (Role::Application { .. }, Condition::Stopped) => Some(Life::Stopped),
        }
    }

    fn listens(&self) -> bool {
        match self.role {
            Role::Application { has_port: true, .. } => self.waiting().is_some(),
            Role::Application { has_port: false, .. } | Role::Undecided | Role::Worker => {
                !self.listeners.is_empty()
            }
        }
    }

    /// The connections that wait at all of its ports. `None` if it has no port.
    fn waiting(&self) -> Option<u32> {
        let at_ports = self.listeners.values().filter_map(|held| match held.listener {
            Listener::Tcp { waiting } => Some(waiting),
            Listener::Unix => None,
        });
        at_ports.reduce(u32::saturating_add)
    }
}

/// What a cron job opens is not the site's.
fn may_listen(target: &JobTarget) -> bool {
    match target {
        JobTarget::Unit(name) => name.ends_with(".service") && name != cron::UNIT,
        JobTarget::Container(_) => true,
        JobTarget::Check => false,
    }
}

/// It searches the job's processes only if the ports that it knows do not answer the question.
async fn listeners_of(target: &JobTarget, known: Listeners) -> Listeners {
    let cgroup = cgroup_of(target).await;
    let read = move || {
        let still_there = listeners::refresh(&known);
        let has_port = still_there.values().any(|held| held.listener != Listener::Unix);
        if has_port && still_there.len() == known.len() {
            return still_there;
        }
        listeners::find(&cgroup.as_deref().map(listeners::processes_in).unwrap_or_default())
    };
    spawn_blocking(read).await.unwrap_or_default()
}

async fn cgroup_of(target: &JobTarget) -> Option<String> {
    match target {
        JobTarget::Unit(name) => Unit::of(name, Freshness::Recent).await.ok()?.cgroup().map(String::from),
        JobTarget::Container(name) => {
            let container = Inspected::find_with(name, Freshness::Recent).await.ok()??;
            listeners::cgroup_of(container.first_process()?.as_raw_pid().try_into().ok()?)
        }
        JobTarget::Check => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::listeners::Held;
    use tokio::time::advance;

    const IDLE_PORT: Listener = Listener::Tcp { waiting: 0 };

    fn life_with(job: &mut Job, listeners: &[Listener]) -> Option<Life> {
        let held = listeners.iter().map(|listener| Held { process: 1, listener: *listener });
        job.take((0..).zip(held).collect(), Condition::Runs);
        job.life(Condition::Runs)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_job_that_has_listened_is_missed() {
        let (mut worker, mut application) = (Job::new(), Job::new());
        assert_eq!(worker.life(Condition::Crashed), Some(Life::Unknown));
        advance(SETTLED_AFTER).await;
        assert_eq!(life_with(&mut worker, &[]), None);
        assert_eq!(life_with(&mut application, &[Listener::Unix]), Some(Life::Alive));
        assert_eq!(worker.life(Condition::Crashed), None);
        assert_eq!(application.life(Condition::Crashed), Some(Life::Dead));
        assert_eq!(application.life(Condition::Stopped), Some(Life::Stopped));
    }

    #[tokio::test(start_paused = true)]
    async fn a_supervisor_that_has_lost_its_port_is_dead() {
        let mut job = Job::new();
        life_with(&mut job, &[Listener::Unix, IDLE_PORT]);
        advance(SETTLED_AFTER).await;
        assert_eq!(life_with(&mut job, &[Listener::Unix]), Some(Life::Dead));
        assert_eq!(life_with(&mut job, &[Listener::Unix, IDLE_PORT]), Some(Life::Alive));
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_that_never_gets_shorter_is_a_hang() {
        let mut job = Job::new();
        for (waiting, life) in [(3, Life::Alive), (2, Life::Alive), (2, Life::Dead), (0, Life::Alive)] {
            assert_eq!(life_with(&mut job, &[Listener::Tcp { waiting }]), Some(life), "{waiting}");
            advance(HANGS_AFTER).await;
        }
    }
}
