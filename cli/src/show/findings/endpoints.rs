//! What is wrong with the endpoints and their services.

use super::Facts;
use crate::json::Severity::{Fault, Notice, Unchecked};
use crate::json::{Endpoint, EndpointState, Finding, FindingKind as Kind, Service, ServiceState};
use crate::words::list;
use stead_proto::incident::IncidentKind;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (mesh, mut found) = (facts.mesh, Vec::new());
    for endpoint in &mesh.endpoints {
        found.extend(not_served(endpoint, &mesh.services));
        for trouble in &endpoint.troubles {
            let text = format!("{} on {}: {}", endpoint.name, trouble.node, trouble.text);
            found.push(Fault.finding(Kind::Driver, text).about(&endpoint.name).on(&trouble.node));
        }
    }
    found.extend(mesh.services.iter().filter_map(failing));
    found.extend(tunnels(facts));
    found.extend(
        facts.of_incidents(Fault, Kind::Configuration, |it| matches!(it, IncidentKind::Configuration(_))),
    );
    found.extend(facts.of_incidents(Fault, Kind::Routing, |it| matches!(it, IncidentKind::RoutingFailed(_))));
    // A drill takes only seconds. If one was aborted, its last line tells how to finish it.
    found.extend(facts.of_incidents(Notice, Kind::Drill, |it| matches!(it, IncidentKind::Drill(_))));
    found
}

fn not_served(endpoint: &Endpoint, services: &[Service]) -> Option<Finding> {
    let Endpoint { name, serving, promises, voters, .. } = endpoint;
    let finding = match endpoint.state {
        EndpointState::Served => return None,
        EndpointState::HoldingPage => error_page(endpoint, services),
        EndpointState::Contested => Fault
            .finding(
                Kind::Endpoint,
                format!("{} report at the same time that they serve {name}.", list(serving)),
            )
            .remedy("If `stead status` still shows this, stop the agent on all but one."),
        EndpointState::Vacant => Fault
            .finding(Kind::Endpoint, format!("No server serves {name}."))
            .remedy(format!("`stead why {name}` shows the reason.")),
        EndpointState::Unsure => Fault
            .finding(
                Kind::Endpoint,
                format!("Only {promises} of {voters} voters confirm which server serves {name}."),
            )
            .remedy(format!("`stead why {name}` shows details.")),
    };
    Some(finding.about(name))
}

fn error_page(endpoint: &Endpoint, services: &[Service]) -> Finding {
    let mut down = Vec::new();
    for service in services.iter().filter(|service| endpoint.services.contains(&service.name)) {
        if service.nodes.iter().all(|at| at.state != ServiceState::Healthy) {
            down.push(service.name.as_str());
        }
    }
    let what = if down.is_empty() { "a service".into() } else { down.join(", ") };
    let text =
        format!("Visitors of {} see the error page, because {what} fails on every server.", endpoint.name);
    Fault
        .finding(Kind::ErrorPage, text)
        .remedy("Repair it on one of them; `stead services` shows the errors.")
}

fn failing(service: &Service) -> Option<Finding> {
    let (mut servers, mut failures) = (Vec::new(), Vec::new());
    for at in service.nodes.iter().filter(|at| matches!(at.state, ServiceState::Down | ServiceState::Ailing))
    {
        servers.push(at.node.clone());
        failures.push(match &at.reason {
            Some(reason) => format!("{} ({reason})", at.node),
            None => at.node.clone(),
        });
    }
    if servers.is_empty() {
        return None;
    }
    let text = format!("Service {} fails on {}.", service.name, failures.join(", "));
    Some(Fault.finding(Kind::Service, text).about(&service.name).on_all(servers))
}

/// The servers fetch pages from each other, so neither that nor a drill passes through the tunnel.
fn tunnels(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (name, spec) in &facts.state.site.endpoints {
        let Some(connector) = spec.connector() else { continue };
        let text = format!(
            "The tunnel of {name} was not checked: stead cannot tell whether visitors arrive through it."
        );
        let remedy = format!(
            "Let an outside monitor fetch the site, and give [service.{connector}] a `check` that fails while it is not connected."
        );
        found.push(Unchecked.finding(Kind::Tunnel, text).remedy(remedy).about(name.as_str()));
    }
    found
}
