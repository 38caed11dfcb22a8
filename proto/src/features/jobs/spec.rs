//! `run = "holder"` in `[service.NAME]`.

use crate::codec::versions::MeshVersion;
use crate::id::Name;
use crate::limits::UNIT_BYTES_MAX;
use crate::service::{Check, RestartHow, Service};
use crate::site::{Driver, EndpointSpec, Site};
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The first version in which a socket can be a job.
const SOCKETS_SINCE: MeshVersion = MeshVersion(19);

/// Makes a service run only on the holder of `endpoint`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub endpoint: Name,
    pub target: JobTarget,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobTarget {
    /// A service, a timer or a socket of systemd, with its suffix.
    Unit(String),
    /// The name of a Docker container.
    Container(String),
    /// Nothing to start: only the check, which passes once the other jobs work.
    Check,
}

impl JobTarget {
    /// That of the unit or the container.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Unit(name) | Self::Container(name) => name,
            Self::Check => "",
        }
    }

    /// Stored sites have these very words, and agents of earlier releases run them.
    #[must_use]
    pub fn check_that_it_runs(&self) -> Check {
        let command = match self {
            Self::Unit(_) | Self::Check => ["/bin/systemctl", "is-active", "--", self.name()],
            Self::Container(name) => [
                "/bin/sh",
                "-c",
                "docker container inspect --format '{{.State.Status}}' \"$0\" | grep -x running",
                name,
            ],
        };
        Check::Exec { command: command.map(String::from).into() }
    }
}

impl Service {
    /// Its unit or container, if the check is only that this runs.
    #[must_use]
    pub fn job_without_own_check(&self) -> Option<&JobTarget> {
        let target = &self.job.as_ref()?.target;
        (target.check_that_it_runs() == self.check).then_some(target)
    }
}

impl Site {
    /// The units and containers of an endpoint, by the names of their services.
    pub fn jobs_of(&self, endpoint: &Name) -> impl Iterator<Item = (&Name, &JobTarget)> {
        self.holder_services(endpoint).filter(|(_, target)| **target != JobTarget::Check)
    }

    /// The units among the jobs of all endpoints.
    pub fn job_units(&self) -> impl Iterator<Item = &str> {
        let targets = self.services.values().filter_map(|service| Some(&service.job.as_ref()?.target));
        targets.filter(|target| matches!(target, JobTarget::Unit(_))).map(JobTarget::name)
    }

    /// The containers among the jobs of all endpoints.
    pub fn job_containers(&self) -> impl Iterator<Item = &str> {
        self.endpoints.keys().flat_map(|endpoint| self.containers_of(endpoint))
    }

    /// The names of an endpoint's jobs that are containers.
    pub fn containers_of(&self, endpoint: &Name) -> impl Iterator<Item = &str> {
        self.jobs_of(endpoint)
            .filter(|(_, job)| matches!(job, JobTarget::Container(_)))
            .map(|(_, job)| job.name())
    }

    /// The units that the agent restarts for an endpoint, such as its web server. They run on all servers.
    pub fn restarted_units<'a>(&'a self, endpoint: &'a EndpointSpec) -> impl Iterator<Item = JobTarget> {
        let restarts = endpoint.services.iter().filter_map(|name| self.services.get(name)?.restart.as_ref());
        restarts.filter_map(|restart| match &restart.how {
            RestartHow::Unit(unit) => Some(JobTarget::Unit(unit.clone())),
            RestartHow::Command(_) => None,
        })
    }

    /// The services of an endpoint that are only a [check](JobTarget::Check). Each stands for one application.
    pub(crate) fn holder_checks<'a>(&'a self, endpoint: &'a EndpointSpec) -> impl Iterator<Item = &'a Name> {
        let job_of = |name| self.services.get(name)?.job.as_ref();
        endpoint
            .services
            .iter()
            .filter(move |name| job_of(*name).is_some_and(|job| job.target == JobTarget::Check))
    }

    /// All that have `run = "holder"`.
    pub(super) fn holder_services(&self, endpoint: &Name) -> impl Iterator<Item = (&Name, &JobTarget)> {
        let jobs = self.services.iter().filter_map(|(name, service)| Some((name, service.job.as_ref()?)));
        jobs.filter(move |(_, job)| job.endpoint == *endpoint).map(|(name, job)| (name, &job.target))
    }

    /// Whether the application of an endpoint is stopped on the standbys.
    #[must_use]
    pub fn is_cold(&self, endpoint: &EndpointSpec) -> bool {
        endpoint
            .services
            .iter()
            .filter(|name| endpoint.connector() != Some(name))
            .any(|name| self.services.get(name).is_some_and(|service| service.job.is_some()))
    }
}

impl EndpointSpec {
    /// The service that connects its tunnel.
    #[must_use]
    pub const fn connector(&self) -> Option<&Name> {
        if let Driver::Tunnel(connector) = &self.driver { Some(connector) } else { None }
    }
}

pub(crate) fn check(site: &Site, version: MeshVersion, report_error: &mut impl FnMut(String, String)) {
    for (name, spec) in &site.endpoints {
        let Some(connector) = spec.connector() else { continue };
        if !spec.services.contains(connector) || site.jobs_of(name).all(|(job, _)| job != connector) {
            let text = "write the name of the connector's service, and give that run = \"holder\"";
            report_error(format!("endpoint.{name}.tunnel"), text.into());
        }
        if spec.host.is_none() {
            let text = "write the name that visitors use, such as \"www.example.org\"";
            report_error(format!("endpoint.{name}.host"), text.into());
        }
    }
    let mut targets = Vec::new();
    for (name, service) in &site.services {
        let Some(Job { endpoint, target }) = &service.job else { continue };
        let mut complain = |key: &str, text: String| report_error(format!("service.{name}.{key}"), text);
        let (key, text) =
            (if matches!(target, JobTarget::Unit(_)) { "unit" } else { "container" }, target.name());
        if let Some(problem) = problem_of(target, version) {
            complain(key, problem.into());
        } else if targets.contains(&target) && *target != JobTarget::Check {
            complain(key, format!("{text} is named twice in the site"));
        }
        targets.push(target);
        if !site.endpoints.contains_key(endpoint) {
            complain("endpoint", format!("there is no endpoint {endpoint}"));
        }
        if service.restart.is_some() {
            complain(
                "restart",
                "the holder starts this service whenever it has stopped; remove this key".into(),
            );
        }
        for (other, spec) in site.endpoints.iter().filter(|(_, spec)| spec.services.contains(name)) {
            if other != endpoint {
                complain(
                    "endpoint",
                    format!("endpoint {other} needs this service too, and may have another holder"),
                );
            } else if spec.is_served_by_all() {
                complain("run", format!("all servers serve {other}, so they all need this service"));
            }
        }
    }
}

/// A name must not be taken for an option or a pattern.
fn problem_of(target: &JobTarget, version: MeshVersion) -> Option<&'static str> {
    let text = target.name();
    let is_name = text.len() <= UNIT_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@:".contains(&byte));
    match (target, text.rsplit_once('.')) {
        (JobTarget::Check, _) => None,
        (JobTarget::Container(_), _) => (!is_name).then_some("write the name that `docker ps` shows"),
        (JobTarget::Unit(_), Some(("stead" | "ssh" | "sshd", _))) => Some("every server needs this unit"),
        (JobTarget::Unit(_), Some((stem, "service" | "timer"))) if is_name && !stem.ends_with('@') => None,
        (JobTarget::Unit(_), Some((stem, "socket")))
            if is_name && !stem.ends_with('@') && version >= SOCKETS_SINCE =>
        {
            None
        }
        (JobTarget::Unit(_), _) => Some("write the name of a service or a timer, such as \"worker.service\""),
    }
}
