//! `run = "holder"` in `[service.NAME]`.

use crate::id::Name;
use crate::limits::UNIT_BYTES_MAX;
use crate::site::{Driver, EndpointSpec, Site};
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// Makes a service run only on the holder of `endpoint`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub endpoint: Name,
    pub target: JobTarget,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobTarget {
    /// A service or a timer of systemd, with its suffix.
    Unit(String),
    /// The name of a Docker container.
    Container(String),
}

impl Site {
    /// The jobs of an endpoint, by the names of their services.
    pub fn jobs_of(&self, endpoint: &Name) -> impl Iterator<Item = (&Name, &JobTarget)> {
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

pub(crate) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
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
        let (key, text) = match target {
            JobTarget::Unit(unit) => ("unit", unit),
            JobTarget::Container(container) => ("container", container),
        };
        if let Some(problem) = problem_of(target, text) {
            complain(key, problem.into());
        } else if targets.contains(&target) {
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
fn problem_of(target: &JobTarget, text: &str) -> Option<&'static str> {
    let is_name = text.len() <= UNIT_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@:".contains(&byte));
    match (target, text.rsplit_once('.')) {
        (JobTarget::Container(_), _) => (!is_name).then_some("write the name that `docker ps` shows"),
        (JobTarget::Unit(_), Some(("stead" | "ssh" | "sshd", _))) => Some("every server needs this unit"),
        (JobTarget::Unit(_), Some((stem, "service" | "timer"))) if is_name && !stem.ends_with('@') => None,
        (JobTarget::Unit(_), _) => Some("write the name of a service or a timer, such as \"worker.service\""),
    }
}
