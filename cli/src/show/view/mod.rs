//! Builds [`crate::json`] values from the answers of all nodes.
//!
//! **Invariant.** Pure: the same answers give the same view.

mod candidates;
mod cases;
mod endpoint;
mod host;
mod incident;
mod node;
mod rates;
mod service;
mod takeovers;
mod traffic;
mod transport;
mod why;

pub(crate) use candidates::unfit;
pub(crate) use cases::cases;
pub(crate) use endpoint::routes_to;
pub(crate) use host::{file_change, hosts};
pub(crate) use incident::{incident, incidents};
pub(crate) use rates::{SAMPLES_MAX, Trace, Traces};
pub(crate) use takeovers::takeovers;
pub(crate) use traffic::syn;
pub(crate) use why::why;

use crate::agreement::{Agreement, node_name};
use crate::features::{backup, certificates, database, files, forwarding, notify, pages};
use crate::findings::{self, Evidence};
use crate::json::{Absence, Endpoint, Finding, FindingKind, Health, Mesh, Node, Service, Severity};

pub(crate) fn mesh(agreement: &Agreement<'_>) -> Mesh {
    let state = agreement.state();
    let voters = state.map_or(0, |state| state.config.voters.len());
    let (nodes, endpoints, services) = (nodes(agreement), endpoints(agreement), services(agreement));
    let open = state.map(|state| incidents(state).into_iter().filter(|incident| incident.open).collect());
    let leader = agreement.leader;
    let mut mesh = Mesh {
        cluster: state.map(|state| state.cluster.to_string()),
        health: Health::Ok,
        voters,
        majority: voters / 2 + 1,
        agreeing: agreement.agreeing.len(),
        leader: leader.map(|node| node_name(agreement, node)),
        term: leader.and(agreement.basis).map(|status| status.own.log.term),
        site_version: state.map(|state| state.site_version),
        applied: state.map(|state| state.applied),
        mesh_version: state.map(|state| state.version.0),
        mesh_version_waits_for: crate::releases::waits_for(agreement),
        absence: state.and_then(|state| state.absence.as_ref()).map(|absence| Absence {
            by: absence.by.to_string(),
            until_unix_ms: absence.until_unix_ms,
            rebuilds: absence.rebuilds,
            unanswered_incident: absence.silence.map(|silence| silence.incident),
        }),
        nodes,
        forwarders: forwarding::view::forwarders(agreement),
        endpoints,
        services,
        pages: pages::view::pages(agreement),
        certificates: certificates::view::certificates(agreement),
        databases: database::view::databases(agreement),
        files: files::view::files(agreement),
        backups: backup::view::backups(agreement),
        hosts: hosts(agreement),
        incidents: open.unwrap_or_default(),
        recipients: state.map(|state| notify::view::recipients(agreement, state)).unwrap_or_default(),
        findings: Vec::new(),
        advice: Vec::new(),
    };
    mesh.findings = findings::all(agreement, &mesh, &Evidence::default());
    mesh.advice =
        mesh.findings.iter().filter(|finding| needs_attention(finding)).map(Finding::line).collect();
    if !agreement.quorum {
        mesh.health = Health::NoQuorum;
    } else if mesh.findings.iter().any(|finding| finding.severity.fails_status()) {
        mesh.health = Health::Degraded;
    }
    mesh
}

/// What degrades the mesh.
pub(crate) fn faults(agreement: &Agreement<'_>) -> Vec<Finding> {
    let mut findings = mesh(agreement).findings;
    findings.retain(|finding| finding.severity.fails_status());
    findings
}

/// What the kernel of a server lacks is left to `stead doctor`, and a server that is behind catches up in a moment.
fn needs_attention(finding: &Finding) -> bool {
    finding.severity <= Severity::Notice
        && !matches!(finding.kind, FindingKind::Fallback | FindingKind::Behind)
}

/// All nodes, by ID.
pub(crate) fn nodes(agreement: &Agreement<'_>) -> Vec<Node> {
    agreement.answers.iter().map(|(id, heard)| node::node(agreement, *id, heard)).collect()
}

/// All endpoints, by name.
pub(crate) fn endpoints(agreement: &Agreement<'_>) -> Vec<Endpoint> {
    let specs = agreement.state().into_iter().flat_map(|state| &state.site.endpoints);
    specs.map(|(name, spec)| endpoint::endpoint(agreement, name, spec)).collect()
}

/// All services, by name.
pub(crate) fn services(agreement: &Agreement<'_>) -> Vec<Service> {
    let services = agreement.state().into_iter().flat_map(|state| state.site.services.values());
    services.map(|service| service::service(agreement, service)).collect()
}
