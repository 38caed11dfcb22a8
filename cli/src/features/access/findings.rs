//! Finds databases and admin pages that the internet can reach.

use crate::findings::Facts;
use crate::json::Severity::Danger;
use crate::json::{Finding, FindingKind as Kind};
use crate::show::listeners::{OpenTo, open_to};
use stead_proto::report::inspection::{Inspection, Listener};
use stead_proto::state::State;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, inspection) in facts.inspections {
        let name = facts.state.name_of(*node);
        for listener in
            inspection.listeners.iter().filter(|listener| is_exposed(facts.state, inspection, listener))
        {
            let Some(service) = listener.private_service() else { continue };
            let text = format!("{name} lets everybody connect to port {} ({service}).", listener.ports());
            let remedy = "Make that program listen on 127.0.0.1, or see `stead firewall suggest`.";
            let finding = Danger.finding(Kind::OpenPort, text).remedy(remedy).on(&name);
            // A program may listen on the same port for IPv4 and IPv6.
            if !found.contains(&finding) {
                found.push(finding);
            }
        }
    }
    found
}

/// Another firewall may close a port, but rarely one of Docker's.
fn is_exposed(state: &State, inspection: &Inspection, listener: &Listener) -> bool {
    let may_be_closed = !inspection.other_firewalls.is_empty() && listener.command() != "docker-proxy";
    let is_meant = state.site.public_ports().contains(&listener.at.port());
    listener.is_public() && open_to(state, listener) == OpenTo::Everybody && !may_be_closed && !is_meant
}
