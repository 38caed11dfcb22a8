//! Health checks and restarts for the services on this node.
//!
//! One task per service runs its probes, feeds [`stead_proto::health`] and follows its advice. A second task,
//! created at the first restart, supervises the restart command.
//!
//! **Invariant.** A slow event receiver blocks nothing: it gets each service's latest verdict instead of all
//! of them. At most one restart per service is in progress.
//!
//! Deliberately absent: decisions about endpoints, connection pooling (it would hide a dead application), a
//! shell, and adopting a command from an earlier agent. Use a systemd unit for anything that must outlive the
//! agent.

mod applications;
pub(crate) mod dial;
mod dry_run;
pub(crate) mod exec;
pub(crate) mod find_listener;
pub(crate) mod http;
mod job_check;
mod job_pace;
mod judge;
mod output;
pub(crate) mod own_requests;
mod passive_check;
mod probe;
mod process;
mod restart;
mod runner;
pub(crate) mod start_failure;
pub(crate) mod starting;
pub(crate) mod status_tap;
pub(crate) mod systemd;
pub(crate) mod tls;
mod visitors;

pub use dry_run::try_checks;
pub use find_listener::EndpointPorts;

use job_pace::JobPace;
use judge::{Behind, Shared};
use runner::{Control, Runner};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stead_proto::health::{Probed, Verdict};
use stead_proto::id::Name;
use stead_proto::limits::SERVICES_MAX;
use stead_proto::service::{Check, Problem, Service};
use stead_proto::site::Site;
use stead_proto::time::Instant;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinHandle;

/// The event queue's capacity. When it is full, only each service's latest event is kept.
const EVENTS_MAX: usize = 2 * SERVICES_MAX;
const CONTROLS_MAX: usize = 4;
/// The requests of so many services are spread over a second.
const OFFSETS: usize = 4;
const OFFSET: Duration = Duration::from_millis(250);

/// A service's verdict changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceEvent {
    pub name: Name,
    pub verdict: Verdict,
    /// The address, URL or path that was checked. Empty if the service is healthy.
    pub asked: String,
    /// Whether its visitors get an answer although it fails, and that is no error of the proxy.
    pub is_answering: bool,
    /// Since when, on this node's clock.
    pub at: Instant,
}

impl ServiceEvent {
    fn unknown(name: Name) -> Self {
        Self { name, verdict: Verdict::Unknown, asked: String::new(), is_answering: false, at: now() }
    }

    /// Why the service is unhealthy, with the target of the check.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        let reason = self.verdict.reason()?;
        Some(if self.asked.is_empty() { reason.to_string() } else { format!("{reason} ({})", self.asked) })
    }
}

/// What happens to restart commands that are still running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Children {
    /// They keep running without the agent.
    Leave,
    /// Their process group gets SIGTERM, and SIGKILL a second later.
    Stop,
}

/// Why a set of services was refused; the old set runs on.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("service {name}: {}", list(.problems))]
    Invalid { name: Name, problems: Vec<Problem> },
    #[error("service {0} is defined twice: rename one of them")]
    Twice(Name),
    #[error("at most {SERVICES_MAX} services are allowed, got {0}: merge some of their checks")]
    TooMany(usize),
}

/// The services of this node, each probed by its own task.
#[derive(Debug)]
pub struct Services {
    running: BTreeMap<Name, Running>,
    fronts: watch::Sender<EndpointPorts>,
    treatment: watch::Sender<Treatment>,
    job_pace: JobPace,
    shared: Arc<Mutex<Shared>>,
    events: mpsc::Sender<ServiceEvent>,
}

/// What follows for the services from their endpoints.
#[derive(Debug, Default)]
struct Treatment {
    cheap_to_move: BTreeSet<Name>,
    left_to_operator: BTreeSet<Name>,
    behind: BTreeMap<Name, Behind>,
}

#[derive(Debug)]
struct Running {
    service: Service,
    controls: mpsc::Sender<Control>,
    latest: watch::Receiver<ServiceEvent>,
    task: JoinHandle<()>,
}

impl Services {
    /// An empty set, and the receiver for its events.
    #[must_use]
    pub fn new() -> (Self, mpsc::Receiver<ServiceEvent>) {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let fronts = watch::Sender::new(EndpointPorts::default());
        let (running, treatment, job_pace, shared) = Default::default();
        (Self { running, fronts, treatment, job_pace, shared, events }, receiver)
    }

    /// Tells the services that are added later which endpoints this server holds.
    pub(crate) fn follow_endpoints(&mut self, held: watch::Receiver<BTreeSet<Name>>) {
        self.job_pace = JobPace::new(held);
    }

    /// Sets the public ports, which determine where an application may listen.
    pub fn set_endpoint_ports(&self, fronts: EndpointPorts) {
        self.fronts.send_replace(fronts);
    }

    /// Names the services that count as down as soon as they seem to hang. See [`stead_proto::site::hang`].
    pub fn set_cheap_to_move(&self, names: BTreeSet<Name>) {
        self.treatment.send_modify(|all| all.cheap_to_move = names);
    }

    /// Names the services that are not restarted while somebody is at work on this server, or has stopped them.
    pub(crate) fn set_left_to_operator(&self, names: BTreeSet<Name>) {
        self.treatment.send_modify(|all| all.left_to_operator = names);
    }

    /// Tells the HTTP checks what stands behind them. Until then, only the statuses that they expect pass.
    pub(crate) fn set_applications(&self, site: &Site) {
        self.treatment.send_modify(|all| all.behind = Behind::of_site(site));
    }

    /// Replaces the set of services. Unchanged ones keep their state. Changed ones become unknown, and their
    /// restart commands keep running. The commands of removed ones are stopped.
    ///
    /// # Errors
    /// [`ServiceError`], and nothing was changed.
    pub async fn replace(&mut self, services: Vec<Service>) -> Result<(), ServiceError> {
        let mut wanted = accept(services)?;
        let gone: Vec<Name> =
            self.running.keys().filter(|name| !wanted.contains_key(*name)).cloned().collect();
        for running in gone.iter().filter_map(|name| self.running.remove(name)) {
            // No need to wait: the task ends within its command's grace period.
            let _ = running.controls.send(Control::Finish(Children::Stop)).await;
        }
        for (name, running) in &mut self.running {
            let Some(service) = wanted.remove(name).filter(|service| *service != running.service) else {
                continue;
            };
            running.service = service.clone();
            // This cannot fail: a task ends only on `Finish`.
            let _ = running.controls.send(Control::Replace(Box::new(service))).await;
        }
        for (name, service) in wanted {
            if !self.running.contains_key(&name) {
                self.running.insert(name, self.start(service));
            }
        }
        Ok(())
    }

    /// The latest verdict of each service, by name.
    #[must_use]
    pub fn snapshot(&self) -> Vec<ServiceEvent> {
        self.running.values().map(|running| running.latest.borrow().clone()).collect()
    }

    /// Ends all probing, and the commands that still run if so asked. Takes about two seconds at most.
    pub async fn shutdown(self, children: Children) {
        for running in self.running.values() {
            let _ = running.controls.send(Control::Finish(children)).await;
        }
        for running in self.running.into_values() {
            // A panic of the task was already reported by the panic hook.
            let _ = running.task.await;
        }
    }

    fn start(&self, service: Service) -> Running {
        let (controls, receiver) = mpsc::channel(CONTROLS_MAX);
        let (sender, latest) = watch::channel(ServiceEvent::unknown(service.name.clone()));
        let mut runner = Runner::new(
            service.clone(),
            self.fronts.subscribe(),
            self.treatment.subscribe(),
            sender,
            self.events.clone(),
        );
        runner.job_pace = self.job_pace.clone();
        runner.judge.shared = self.shared.clone();
        let is_request = |service: &Service| matches!(service.check, Check::Http { .. });
        if is_request(&service) {
            let others = self.running.values().filter(|running| is_request(&running.service)).count();
            runner.offset = OFFSET * u32::try_from(others % OFFSETS).unwrap_or_default();
        }
        Running { service, controls, latest, task: tokio::spawn(runner.run(receiver)) }
    }
}

fn accept(services: Vec<Service>) -> Result<BTreeMap<Name, Service>, ServiceError> {
    if services.len() > SERVICES_MAX {
        return Err(ServiceError::TooMany(services.len()));
    }
    let mut accepted = BTreeMap::new();
    for service in services {
        let (name, problems) = (service.name.clone(), service.validate());
        if !problems.is_empty() {
            return Err(ServiceError::Invalid { name, problems });
        }
        if accepted.insert(name.clone(), service).is_some() {
            return Err(ServiceError::Twice(name));
        }
    }
    Ok(accepted)
}

fn list(problems: &[Problem]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// This node's clock (`CLOCK_BOOTTIME`).
fn now() -> Instant {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let part = |value: i64| u64::try_from(value).expect("time since boot is not negative");
    Instant::from_ns(part(time.tv_sec) * 1_000_000_000 + part(time.tv_nsec))
}
/// Why a command of the operator has not succeeded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error(transparent)]
    Start(#[from] std::io::Error),
    #[error("the command did not run")]
    NotRun,
    /// Its status, and the end of its output.
    #[error("{0}")]
    Failed(String),
    #[error("timed out after {} s", .0.as_secs())]
    Timeout(Duration),
}

/// Runs `command` without a shell. Kills its process group after `within`.
///
/// # Errors
/// Why it did not exit with status 0, with the end of its output.
pub(crate) async fn run_to_end(command: &[String], within: Duration) -> Result<(), CommandError> {
    match tokio::time::timeout(within, exec::run(command)).await {
        Ok(Ok(Probed::Ok)) => Ok(()),
        Ok(Ok(Probed::Bad(why))) => Err(CommandError::Failed(why)),
        Ok(Ok(Probed::Refused | Probed::Timeout)) => Err(CommandError::NotRun),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(CommandError::Timeout(within)),
    }
}
