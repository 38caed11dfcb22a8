//! Waits for a deployed mesh: first until it has formed, at the end until nothing more happens by itself.

use super::known::Known;
use super::server::Server;
use crate::agreement::Agreement;
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::Session;
use crate::exit::Failure;
use crate::features::pages;
use crate::json::{Finding, FindingKind};
use crate::view;
use crate::words::list;
use futures_util::future::join_all;
use std::time::Duration;
use stead_deploy::servers::steps;

/// Counted from when all agents are started.
const FORMED_WITHIN: Duration = Duration::from_secs(60);
/// Enough for a first certificate, and for the copy of a small database.
const HEALTHY_WITHIN: Duration = Duration::from_secs(45);

/// Waits until all servers answer and have joined, and the mesh has a leader.
pub(super) async fn formed(session: &Session, servers: &[Server]) -> Result<(), Failure> {
    let has_formed = |mesh: &Agreement<'_>| obstacle(mesh, servers).is_none();
    if until_within(session, FORMED_WITHIN, "waiting until the servers have joined", has_formed).await {
        return Ok(());
    }
    let Some(obstacle) = obstacle(&Agreement::of(&session.ask().await), servers) else { return Ok(()) };
    let logs = join_all(servers.iter().map(async |server| {
        format!("--- {}\n{}", server.target.name, steps::journal(&server.host).await.trim_end())
    }));
    Err(Failure::Failed(format!(
        "all agents were started, but after {} s {obstacle}. Then run the same command again.\n{}",
        FORMED_WITHIN.as_secs(),
        logs.await.join("\n")
    )))
}

/// Waits until the mesh has no faults but those that need the operator. Returns those that are not `known`.
pub(super) async fn remaining_problems(session: &Session, known: &Known) -> Vec<String> {
    let has_settled = |mesh: &Agreement<'_>| {
        let faults = new_faults(mesh, known);
        let are_of_pages = faults.iter().all(|fault| fault.kind == FindingKind::Pages);
        needs_operator(&faults) || (are_of_pages && pages::findings::are_decided(mesh))
    };
    until_within(session, HEALTHY_WITHIN, "waiting until the mesh is healthy", has_settled).await;
    problems(&Agreement::of(&session.ask().await), known)
}

/// The mesh's faults that are not `known`, as next steps.
pub(super) fn problems(mesh: &Agreement<'_>, known: &Known) -> Vec<String> {
    new_faults(mesh, known).iter().map(Finding::line).collect()
}

/// Whether waiting is in vain.
pub(super) fn needs_operator(faults: &[Finding]) -> bool {
    faults.iter().any(|fault| fault.kind == FindingKind::OtherData)
}

fn new_faults(mesh: &Agreement<'_>, known: &Known) -> Vec<Finding> {
    let mut faults = view::faults(mesh);
    if let Some(state) = mesh.state() {
        faults.retain(|fault| !known.explains(&state.site, fault));
    }
    faults
}

/// Why the mesh has not formed, and what to check.
fn obstacle(mesh: &Agreement<'_>, servers: &[Server]) -> Option<String> {
    let (mut silent, mut waiting) = (Vec::new(), Vec::new());
    for name in servers.iter().map(|server| &server.target.name) {
        // A replaced server had the same name.
        let mut named = mesh.answers.values().filter(|heard| heard.name == *name);
        match named.find_map(|heard| heard.answer.as_ref().ok()) {
            None => silent.push(name.as_str()),
            Some(status) if status.waiting.is_some() => waiting.push(name.as_str()),
            Some(_) => {}
        }
    }
    let between = "Check that UDP port 7832 is open between the servers";
    if !silent.is_empty() {
        Some(format!("there is no answer from {}. {between}, and from this machine", list(&silent)))
    } else if !mesh.quorum || mesh.leader.is_none() {
        Some(format!("the mesh has no leader. {between}"))
    } else {
        (!waiting.is_empty()).then(|| format!("the mesh still waits for {}. {between}", list(&waiting)))
    }
}
