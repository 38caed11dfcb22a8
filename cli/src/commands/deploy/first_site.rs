//! Brings the site file into effect in a new mesh, in steps that no visitor of a running site notices.
//!
//! | version | content | applied when |
//! |---|---|---|
//! | 1, the genesis | the health checks, without restarts | |
//! | 2 | and the endpoints | the checks pass, and the servers that do not serve the site now are drained |
//! | 3 | all but the firewall | each endpoint has its first holder, and the others are undrained |
//! | 4 | the file | the firewall has passed its trial |
//!
//! A preference alone would not decide the first holder: the next server asks for the lease a few milliseconds later.
//!
//! **Invariant.** Before version 2, no agent closes a port or restarts anything, so a mesh that cannot form leaves the
//! site as it is. The mesh's state shows which step is next, so a later run continues there.

use crate::agreement::Agreement;
use crate::commands::shared::change::{order, until, until_within};
use crate::commands::shared::servers::checks::{FailingChecks, deadline};
use crate::commands::shared::session::{Session, settled_state};
use crate::commands::shared::setup::{Goal, Progress, Stage};
use crate::exit::Failure;
use crate::features::firewall::trial as firewall_trial;
use crate::json::{Endpoint, EndpointState, Incident};
use crate::output::note;
use crate::site_file::{SiteFile, write};
use crate::stored_text::setup::{CHOOSING_HOLDERS, INTERIM_SITE, is_interim};
use crate::view;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::Name;
use stead_proto::incident::IncidentKind;
use stead_proto::inventory::serves;
use stead_proto::limits::FIREWALL_RULES_MAX;
use stead_proto::liveness::Liveness;
use stead_proto::order::Act;
use stead_proto::roster::Standing;
use stead_proto::service::Service;
use stead_proto::site::{EndpointSpec, MembershipPolicy, Ports, Site};
use stead_proto::state::State;

/// The servers that answer the visitors of each endpoint before stead does.
pub(super) type Serving = BTreeMap<Name, BTreeSet<Name>>;

/// The site of the genesis.
pub(super) fn without_effects(site: &Site) -> Site {
    if site.endpoints.is_empty() {
        return site.clone();
    }
    let is_needed = |name: &Name| site.endpoints.values().any(|spec| spec.services.contains(name));
    let watched = |(name, service): (&Name, &Service)| {
        let harmless = Service { restart: None, job: None, ..service.clone() };
        (service.job.is_none() || is_needed(name)).then(|| (name.clone(), harmless))
    };
    let mut watch = site.watch.clone();
    // Otherwise the site's own ports would be reported as open by mistake.
    watch.ports.extend(site.public_ports().into_iter().map(Ports::tcp));
    watch.ports.truncate(FIREWALL_RULES_MAX);
    Site {
        services: site.services.iter().filter_map(watched).collect(),
        charter: MembershipPolicy { tiebreaker: None, last_server: false, ..site.charter.clone() },
        guard: site.guard.clone(),
        integrity: site.integrity.clone(),
        watch,
        ..Site::default()
    }
}

/// Whether a deployment still has to apply `site`.
pub(super) fn is_pending(state: &State, site: &Site) -> bool {
    Stage::of_deployment(state, site) < Stage::Whole
}

/// Waits until the mesh can store the site.
pub(super) async fn progress(session: &Session, site: &Site) -> Result<Progress, Failure> {
    let is_newest =
        |mesh: &Agreement<'_>| mesh.state().is_some_and(|state| state.version >= MeshVersion::NEWEST);
    until(session, "waiting until the mesh can store the site", is_newest).await;
    let stage = Stage::of_deployment(settled_state(&Agreement::of(&session.ask().await))?, site);
    Ok(Progress { goal: Goal::Deploy, stage: Some(stage), is_edited: false })
}

/// Applies all of `file` but its firewall.
pub(super) async fn begin(
    session: &Session,
    file: &SiteFile,
    serving: &Serving,
    failing: FailingChecks,
) -> Result<(), Failure> {
    let state = settled_state(&Agreement::of(&session.ask().await))?.clone();
    if Stage::of_deployment(&state, &file.site) == Stage::Formed {
        let checks_only = without_effects(&file.site);
        if state.site.services != checks_only.services {
            apply(session, checks_only.clone(), interim_text("", &checks_only)).await?;
        }
        if failing == FailingChecks::Refuse {
            wait_for_checks(session, &file.site, serving).await?;
        }
        let serving = &with_tunnels(session, &file.site, serving).await;
        drain_all_but(session, &serving.values().flatten().collect()).await?;
        let site = with_endpoints(&file.site, serving);
        apply(session, site.clone(), interim_text(CHOOSING_HOLDERS, &site)).await?;
    }
    let held = wait_for_holders(session).await;
    // Also after a failure: another server may be able to serve.
    drain_all_but(session, &BTreeSet::new()).await?;
    held?;
    let site = Site { firewall: None, ..file.site.clone() };
    let text = if site == file.site { file.text.clone() } else { interim_text("", &site) };
    apply(session, site, text).await
}

/// Applies `file` itself, after the trial of its firewall, unless that is done.
pub(super) async fn finish(session: &Session, file: &SiteFile, yes: bool) -> Result<(), Failure> {
    let answers = session.ask().await;
    let state = settled_state(&Agreement::of(&answers))?;
    if !is_pending(state, &file.site) {
        return Ok(());
    }
    firewall_trial::run(session, &answers, state, &file.site, yes).await?;
    let act =
        Act::Apply { base: state.site_version, site: Box::new(file.site.clone()), text: file.text.clone() };
    order(session, act, &answers, String::new()).await?;
    if file.site.firewall.is_some() {
        note("stead: the firewall is on.");
    }
    Ok(())
}

/// A tunnel has no address that shows its server. That is the one whose connector runs.
async fn with_tunnels(session: &Session, site: &Site, serving: &Serving) -> Serving {
    let (answers, mut serving) = (session.ask().await, serving.clone());
    let tunnels = site.endpoints.iter().filter(|(_, spec)| spec.connector().is_some());
    serving.extend(tunnels.map(|(name, spec)| (name.clone(), ready_servers(&Agreement::of(&answers), spec))));
    serving
}

/// The checks are those of the genesis, because a changed service loses its verdict for a moment.
fn with_endpoints(site: &Site, serving: &Serving) -> Site {
    let mut endpoints = site.endpoints.clone();
    for (name, spec) in &mut endpoints {
        if let Some(servers) = serving.get(name).filter(|servers| !servers.is_empty()) {
            spec.prefer = servers.iter().cloned().collect();
        }
    }
    let mut interim = Site { endpoints, tokens: site.tokens.clone(), ..without_effects(site) };
    // Without its job, a tunnel would be no endpoint.
    let is_connector = |name: &Name| site.endpoints.values().any(|spec| spec.connector() == Some(name));
    interim.services.extend(site.services.clone().into_iter().filter(|(name, _)| is_connector(name)));
    interim
}

/// Drains the servers that are not among `kept`, and undrains the others. An empty `kept` drains none.
async fn drain_all_but(session: &Session, kept: &BTreeSet<&Name>) -> Result<(), Failure> {
    let answers = session.ask().await;
    let state = settled_state(&Agreement::of(&answers))?;
    for member in state.members.values().filter(|member| member.role.serves()) {
        let drained = !kept.is_empty() && !kept.contains(&member.name);
        if drained != (member.standing == Standing::Drained) {
            order(session, Act::Drain { node: member.id, drained }, &session.ask().await, String::new())
                .await?;
        }
    }
    Ok(())
}

/// Also waits for the end of the incident about the moment before, so that nobody is notified of it.
async fn wait_for_holders(session: &Session) -> Result<(), Failure> {
    let are_held = |mesh: &Agreement<'_>| {
        let shown = view::mesh(mesh);
        let is_held = |endpoint: &Endpoint| {
            matches!(endpoint.state, EndpointState::Served | EndpointState::HoldingPage)
        };
        let is_vacant = |incident: &Incident| matches!(incident.matter, IncidentKind::Vacant(_));
        !shown.endpoints.is_empty()
            && shown.endpoints.iter().all(is_held)
            && !shown.incidents.iter().any(is_vacant)
    };
    if until_within(session, session.settle_within(), "waiting until the site is served", are_held).await {
        return Ok(());
    }
    let advice = view::mesh(&Agreement::of(&session.ask().await)).advice;
    Err(Failure::Failed(format!(
        "the agents run, but an endpoint has no server:\n- {}\nCorrect that, then run the same command again.",
        advice.join("\n- ")
    )))
}

/// The first holder is chosen by what the leader knows, and an agent's sandbox may fail a check that passed by ssh.
async fn wait_for_checks(session: &Session, site: &Site, serving: &Serving) -> Result<(), Failure> {
    let can_begin = |mesh: &Agreement<'_>| {
        site.endpoints.iter().all(|(name, spec)| {
            let ready = ready_servers(mesh, spec);
            !ready.is_empty() && serving.get(name).is_none_or(|servers| servers.is_subset(&ready))
        })
    };
    if until_within(session, deadline(site), "waiting for the agents' health checks", can_begin).await {
        return Ok(());
    }
    let advice = view::mesh(&Agreement::of(&session.ask().await)).advice;
    Err(Failure::Failed(format!(
        "the agents run, but their health checks do not pass, so stead leaves your site as it is:\n- {}\nCorrect the site file or the \
         application, then run the same command again. If the application is really down, add --allow-failing-checks.",
        advice.join("\n- ")
    )))
}

/// The servers that the leader knows to be up, and able to serve an endpoint.
fn ready_servers(mesh: &Agreement<'_>, spec: &EndpointSpec) -> BTreeSet<Name> {
    let Some(leader) = mesh.leader.and_then(|leader| mesh.status_of(leader)) else { return BTreeSet::new() };
    let up = leader.peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    let reports = up.filter_map(|peer| peer.report.as_ref()).map(|(_, report)| report).chain([&leader.own]);
    let ready = reports
        .filter(|report| serves(report, spec))
        .filter_map(|report| leader.state.members.get(&report.from));
    ready.filter(|member| member.role.serves()).map(|member| member.name.clone()).collect()
}

fn interim_text(remark: &str, site: &Site) -> String {
    format!("{INTERIM_SITE}{remark}{}", write(site))
}

async fn apply(session: &Session, site: Site, text: String) -> Result<(), Failure> {
    let answers = session.ask().await;
    let state = settled_state(&Agreement::of(&answers))?;
    if state.site_version > 1 && !is_interim(state) {
        return Err(Failure::Failed(
            "another operator has just applied a site file: see `stead site show`".into(),
        ));
    }
    let act = Act::Apply { base: state.site_version, site: Box::new(site), text };
    order(session, act, &answers, String::new()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::name;

    fn examples() -> impl Iterator<Item = Site> {
        let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples")).unwrap();
        files.map(|file| SiteFile::load(&file.unwrap().path()).unwrap().site)
    }

    #[test]
    fn the_genesis_of_every_example_is_valid_and_neither_serves_nor_restarts() {
        assert!(examples().count() > 0);
        for site in examples() {
            let first = without_effects(&site);
            assert_eq!(first.check(), []);
            assert!(first.endpoints.is_empty() && first.databases.is_empty() && first.firewall.is_none());
            assert_eq!(first.services.len(), site.services.len());
            assert!(first.services.values().all(|service| service.restart.is_none()));
        }
    }

    #[test]
    fn the_server_that_serves_the_site_comes_first_whatever_the_file_prefers() {
        let mut site = examples().next().unwrap();
        site.endpoints.get_mut(&name("www")).unwrap().prefer = vec![name("a")];
        let second = with_endpoints(&site, &[(name("www"), [name("b")].into())].into());
        assert_eq!(second.endpoints[&name("www")].prefer, [name("b")]);
        assert_eq!((second.check(), second.services), (vec![], without_effects(&site).services));
    }
}
