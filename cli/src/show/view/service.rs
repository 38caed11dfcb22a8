//! One service on all nodes that may serve.

use crate::agreement::Agreement;
use crate::json::{Service, ServiceAt, ServiceState};
use stead_proto::limits::PATIENCE;
use stead_proto::report::ServiceSeen;
use stead_proto::roster::Member;
use stead_proto::service::{self, Check, RestartHow};

pub(super) fn service(agreement: &Agreement<'_>, service: &service::Service) -> Service {
    let state = agreement.state();
    let members =
        state.into_iter().flat_map(|state| state.members.values()).filter(|member| member.role.serves());
    let endpoints = state.into_iter().flat_map(|state| &state.site.endpoints);
    let needing = endpoints.filter(|(_, spec)| spec.services.contains(&service.name));
    Service {
        name: service.name.to_string(),
        check: match &service.check {
            _ if service.job_without_own_check().is_some() => "it runs".into(),
            Check::Http { socket: Some(socket), path, .. } => format!("http {socket}:{path}"),
            Check::Http { port, path, tls: true, .. } => format!("https :{port}{path}"),
            Check::Http { port, path, .. } => format!("http :{port}{path}"),
            Check::Tcp { port } => format!("tcp :{port}"),
            Check::Exec { command } => format!("exec {}", command.join(" ")),
            Check::Socket { path } => format!("unix {path}"),
        },
        restart: service.restart.as_ref().map(|restart| match &restart.how {
            RestartHow::Unit(unit) => format!("unit {unit}"),
            RestartHow::Command(command) => format!("command {}", command.join(" ")),
        }),
        endpoints: needing.map(|(name, _)| name.to_string()).collect(),
        nodes: members.map(|member| at(agreement, member, service)).collect(),
    }
}

fn at(agreement: &Agreement<'_>, member: &Member, service: &service::Service) -> ServiceAt {
    let report = agreement.report_of(member.id);
    let seen = report.and_then(|(_, report)| report.services.iter().find(|(name, _)| *name == service.name));
    let is_stopped =
        service.job.as_ref().zip(report).is_some_and(|(job, (_, report))| !report.holds(&job.endpoint));
    let (state, reason) = match seen.map(|(_, seen)| seen) {
        Some(ServiceSeen::Healthy) if is_stopped => {
            (ServiceState::Standby, Some("it runs only on the holder".into()))
        }
        Some(ServiceSeen::Healthy) => (ServiceState::Healthy, None),
        Some(ServiceSeen::Ailing(why)) => (ServiceState::Ailing, Some(why.clone())),
        Some(ServiceSeen::Down(why)) => (ServiceState::Down, Some(why.clone())),
        Some(ServiceSeen::Unknown) => (ServiceState::Unknown, Some("not enough health checks yet".into())),
        None if report.is_some() => {
            (ServiceState::Unknown, Some("the server has not reported this service yet".into()))
        }
        None => (ServiceState::Unknown, Some("the server does not answer".into())),
    };
    let age_ms = report.map(|(age, _)| age).filter(|age| *age > 0);
    // A stale report does not show the current health.
    let (state, reason) = match age_ms {
        Some(age) if age > PATIENCE.as_ms() => {
            (ServiceState::Unknown, Some(format!("the server does not answer; last known state: {state}")))
        }
        Some(_) | None => (state, reason),
    };
    ServiceAt { node: member.name.to_string(), state, reason, age_ms }
}
