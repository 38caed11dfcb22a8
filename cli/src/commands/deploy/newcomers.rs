//! `stead deploy --add` and `--replace`: brings new servers into a mesh that runs.
//!
//! **Invariant.** A server that still answers is never replaced. A new server has its program and its key before the old one is removed,
//! and the same command goes on after an interruption.

use super::architectures::{self, Machine};
use super::args::DeployArgs;
use super::known::Known;
use super::server::{Server, all, all_before_changes};
use super::targets::Target;
use super::upgrader::Upgrader;
use super::{install, logins, settle};
use crate::agreement::Agreement;
use crate::commands::admit::{self, AdmitArgs};
use crate::commands::remove::remove_member;
use crate::commands::role::check_quorum_without;
use crate::commands::shared::change::{confirm, until_within};
use crate::commands::shared::servers::supplies::{Packages, Supplies};
use crate::commands::shared::servers::{Reached, destinations};
use crate::commands::shared::session::{Session, settled_state};
use crate::exit::Failure;
use crate::output::{note, warn};
use crate::view;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use stead_deploy::servers::supplies::missing_programs;
use stead_deploy::servers::{Host, Survey, steps};
use stead_proto::id::{Name, PublicKey};
use stead_proto::liveness::Liveness;
use stead_proto::roster::{Member, Standing};
use stead_proto::state::State;

/// As for `stead readmit`.
const PROBATION: Duration = Duration::from_secs(24 * 3_600);
/// Beyond `promote_after`.
const VOTES_WITHIN: Duration = Duration::from_secs(30);

/// What a new server is to the mesh.
#[derive(Debug, PartialEq, Eq)]
enum Arrival {
    /// An earlier run has admitted it.
    Admitted(Member),
    Added,
    Replaces(Member),
    ReplacesIsolated,
}

/// Returns how many servers `--check` would change, and what is left for the operator.
pub(super) async fn admit(
    args: &DeployArgs,
    mesh: &Upgrader,
    servers: &mut [Server],
) -> Result<(usize, Vec<String>), Failure> {
    let session = &mesh.session;
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    let keys =
        all_before_changes(join_all(servers.iter().map(|server| steps::existing_key(&server.host))).await)?;
    let arrivals =
        servers.iter().zip(keys).map(|(server, key)| Arrival::of(&agreement, &server.target, key, args));
    let arrivals = arrivals.collect::<Result<Vec<_>, _>>()?;
    let others = connect_to_others(args, session, state, servers).await;
    check_fit(state, servers, &others).await?;
    let surveyed = Supplies::survey(&state.site, args.site.as_deref(), &reached(servers)).await;
    let mut supplies = surveyed.map_err(|error| Failure::Failed(format!("{error}\nNothing was changed.")))?;
    let packages = if args.no_packages { Packages::Leave } else { Packages::Install };
    let todo = Vec::from_iter(servers.iter().zip(&arrivals).filter_map(|(server, arrival)| {
        let Target { name, role, address, .. } = &server.target;
        let changes = [supplies.planned(name, packages), arrival.planned(server)].concat();
        (!changes.is_empty())
            .then(|| format!("{name} ({}, {address}): {}", role.as_str(), changes.join(", ")))
    }));
    if args.check {
        todo.iter().for_each(|line| note(line));
        return Ok((todo.len(), supplies.next_steps()));
    }
    if !todo.is_empty() {
        confirm(&format!("Planned changes:\n  {}", todo.join("\n  ")), args.yes).await?;
    }
    let _locks = all(join_all(servers.iter().map(|server| steps::lock(&server.host))).await)?;
    let mut delivered = supplies.deliver(&reached(servers), packages).await;
    for (server, arrival) in servers.iter_mut().zip(&arrivals) {
        server.changed.extend(delivered.remove(&server.target.name).unwrap_or_default());
        join(args, mesh, server, arrival, &others).await?;
    }
    settle::formed(session, servers).await?;
    Ok((0, next_steps(session, state, servers, &supplies).await))
}

impl Arrival {
    /// `key` is the one that the server has now.
    fn of(
        mesh: &Agreement<'_>,
        target: &Target,
        key: Option<PublicKey>,
        args: &DeployArgs,
    ) -> Result<Self, Failure> {
        let (state, Target { name, destination, role, .. }) = (settled_state(mesh)?, target);
        let refused = |why: String| Err(Failure::Usage(format!("{why}. Nothing was changed.")));
        if let Some(same) = state.members.values().find(|member| Some(member.key) == key) {
            return match (&same.name, state.is_isolated(same.id)) {
                (other, _) if other != name => {
                    refused(format!("{destination} is in the mesh already, as {other}"))
                }
                (_, true) => {
                    refused(format!("{name} is isolated. Reinstall it first; cleaning it is not enough"))
                }
                (_, false) => Ok(Self::Admitted(same.clone())),
            };
        }
        if key.is_some_and(|key| state.former_keys.contains(&key)) {
            return refused(format!(
                "{destination} was removed from the mesh. Run `stead remove NAME --wipe={destination}` with its old name"
            ));
        }
        match state.member_named(name.as_str()) {
            None => Ok(Self::Added),
            Some(_) if !args.replace => {
                refused(format!("the mesh has another {name}. If that is lost, use --replace"))
            }
            Some(old) if state.is_isolated(old.id) => Ok(Self::ReplacesIsolated),
            Some(old) if is_alive(mesh, old) => {
                refused(format!("the old {name} still answers. Switch it off, or run `stead remove {name}`"))
            }
            Some(old) if old.role != *role => refused(format!(
                "{name} is a {}, not a {}: --witness and --learner give the role",
                old.role.as_str(),
                role.as_str()
            )),
            Some(old) => check_quorum_without(mesh, state, old).map(|()| Self::Replaces(old.clone())),
        }
    }

    fn planned(&self, server: &Server) -> Vec<String> {
        let name = &server.target.name;
        let change = match self {
            Self::Admitted(_) if server.survey.runs_stead() => return Vec::new(),
            Self::Admitted(_) => "start the agent".into(),
            Self::Added => "install stead, add it to the mesh".into(),
            Self::Replaces(_) => format!("install stead, remove the old {name} for good, take its place"),
            Self::ReplacesIsolated => {
                format!("install stead, replace the isolated {name}, begin a day of probation")
            }
        };
        vec![change]
    }

    fn probation(&self) -> Option<Duration> {
        let has_probation = match self {
            Self::Admitted(member) => matches!(member.standing, Standing::Probation { .. }),
            Self::Added | Self::Replaces(_) => false,
            Self::ReplacesIsolated => true,
        };
        has_probation.then_some(PROBATION)
    }
}

/// This machine may be the only one that cannot reach it.
fn is_alive(mesh: &Agreement<'_>, member: &Member) -> bool {
    let statuses = mesh.answers.keys().filter_map(|node| mesh.status_of(*node));
    let mut peers = statuses.flat_map(|status| &status.peers);
    mesh.status_of(member.id).is_some()
        || peers.any(|peer| peer.node == member.id && peer.liveness == Liveness::Up)
}

/// The members that stay, each with its connection or the reason why it has none.
async fn connect_to_others(
    args: &DeployArgs,
    session: &Session,
    state: &State,
    servers: &[Server],
) -> Vec<(Member, Result<Host, String>)> {
    let mut others = Vec::new();
    for member in state.members.values().filter(|member| !state.is_isolated(member.id)) {
        if servers.iter().all(|server| server.target.name != member.name) {
            others.push((member.clone(), destinations::connect(session, &args.ssh, member).await));
        }
    }
    others
}

/// Fails if a new server could not run the site.
async fn check_fit(
    state: &State,
    servers: &[Server],
    others: &[(Member, Result<Host, String>)],
) -> Result<(), Failure> {
    let (site, mut machines) = (&state.site, Vec::from_iter(servers.iter().map(Server::machine)));
    for (Member { name, role, .. }, host) in others {
        let survey = match host {
            Ok(host) => Survey::of(host).await.map_err(|error| error.why),
            Err(why) => Err(why.clone()),
        };
        let architecture = survey.as_ref().map_or("", |survey| survey.fact("machine")).into();
        let machine = Machine { name: name.clone(), role: *role, architecture };
        let shared =
            servers.iter().find_map(|server| architectures::shared(site, &server.machine(), &machine));
        match (survey, shared) {
            (Ok(_), _) => machines.push(machine),
            (Err(why), Some(what)) => {
                warn(&format!("{what} needs the architecture of {name}, which was not checked: {why}."));
            }
            (Err(_), None) => {}
        }
    }
    architectures::check(site, &machines)?;
    let has_images = site.release.as_ref().is_some_and(|release| !release.images.is_empty());
    for server in servers.iter().filter(|server| has_images && server.target.role.serves()) {
        if missing_programs(&server.host, &["docker"]).await.is_ok_and(|missing| !missing.is_empty()) {
            return Err(Failure::Failed(format!(
                "{} has no Docker, which the site needs. If `stead protect` has set the site up, replace a server with \
                 `stead protect --replace`. Nothing was changed.",
                server.target.name
            )));
        }
    }
    Ok(())
}

async fn join(
    args: &DeployArgs,
    Upgrader { session, genesis, context_file, .. }: &Upgrader,
    server: &mut Server,
    arrival: &Arrival,
    others: &[(Member, Result<Host, String>)],
) -> Result<(), Failure> {
    let failed = |error| Failure::Failed(format!("{error}\nRun the same command again to continue."));
    let key = install::prepare(server).await.map_err(failed)?;
    let Target { name, role, destination, address, resolved } = server.target.clone();
    if let Arrival::Replaces(old) = arrival {
        remove_member(session, old, &session.ask_again().await).await?;
        note(&format!("{name}: removed the old server"));
    }
    let home =
        tempfile::tempdir().map_err(|error| Failure::Failed(format!("cannot make a directory: {error}")))?;
    let admission = AdmitArgs {
        node: (name.clone(), resolved.map_or(address, |address| address.to_string())),
        role: role.into(),
        out: Some(home.path().into()),
        key: Some(key),
        uplink: args.uplink.clone(),
    };
    admit::admit(session, &admission, arrival.probation()).await?;
    destinations::record(context_file, [(name.to_string(), destination)].into_iter());
    install::configure(server, genesis, home.path()).await.map_err(failed)?;
    let answers = session.ask_again().await;
    let state = settled_state(&Agreement::of(&answers))?;
    logins::install_on(server, state).await.map_err(failed)?;
    for (other, host) in others.iter().filter_map(|(other, host)| Some((other, host.as_ref().ok()?))) {
        logins::authorize(&other.name, host, state).await.map_err(failed)?;
    }
    install::start(server).await.map_err(failed)
}

/// Waits for what happens by itself. A server without its code does not become healthy.
async fn next_steps(
    session: &Session,
    state: &State,
    servers: &[Server],
    supplies: &Supplies,
) -> Vec<String> {
    let (site, mut steps) = (&state.site, supplies.next_steps());
    let serving =
        servers.iter().filter(|server| server.target.role.serves()).map(|server| &server.target.name);
    for Target { name, .. } in servers.iter().map(|server| &server.target) {
        if site.tokens.as_ref().is_some_and(|tokens| tokens.addresses.contains_key(name)) {
            note(&format!(
                "note: visitors of {name} are sent to addresses.{name} under [tokens]. If the new server has another address, change it \
                 in site.toml, and run `stead apply`."
            ));
        }
    }
    for name in serving.clone() {
        let lacks = |(_, on): &(&Name, &Vec<Name>)| !on.contains(name);
        let databases = site.databases.iter().map(|(data, spec)| (data, &spec.on));
        let lacking = databases.chain(site.files.iter().map(|(data, spec)| (data, &spec.on))).filter(lacks);
        steps.extend(lacking.map(|(data, _)| {
            format!(
                "If {name} should have a copy of {data}, add it to `on` in site.toml, and run `stead apply`."
            )
        }));
    }
    if site.release.is_some() && serving.count() > 0 {
        steps.push("Run `stead sync` to copy the code, then follow `stead status`.".into());
        return steps;
    }
    let needs_operator = |mesh: &Agreement<'_>| settle::needs_operator(&view::faults(mesh));
    let has_votes = |mesh: &Agreement<'_>| {
        let Some(state) = mesh.state() else { return false };
        let mut voters = servers.iter().filter_map(|server| state.member_named(server.target.name.as_str()));
        voters.all(|member| !member.role.votes() || state.config.voters.contains(&member.id))
    };
    let within = Duration::from_millis(site.charter.promote_after_ms.into()).min(VOTES_WITHIN) + VOTES_WITHIN;
    until_within(session, within, "waiting for the new vote", |mesh| has_votes(mesh) || needs_operator(mesh))
        .await;
    let known = Known::new(supplies, BTreeSet::new());
    steps.extend(settle::remaining_problems(session, &known).await);
    steps
}

fn reached(servers: &[Server]) -> Vec<Reached<'_>> {
    servers.iter().map(Server::reached).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use clap::Parser;
    use stead_proto::id::NodeId;
    use stead_proto::roster::Role;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: DeployArgs,
    }

    #[test]
    fn only_a_server_that_nobody_hears_is_replaced_and_only_on_request() {
        let mut answers = sample::healthy();
        let b = Agreement::of(&answers).state().unwrap().members[&NodeId(2)].clone();
        assert_eq!(arrival(&answers, "d", None, "--add"), Ok(Arrival::Added));
        assert_eq!(arrival(&answers, "b", Some(b.key), "--replace"), Ok(Arrival::Admitted(b.clone())));
        insta::assert_snapshot!(arrival(&answers, "d", Some(b.key), "--add").unwrap_err(), @"root@new is in the mesh already, as b. Nothing was changed.");
        insta::assert_snapshot!(arrival(&answers, "b", None, "--replace").unwrap_err(), @"the old b still answers. Switch it off, or run `stead remove b`. Nothing was changed.");

        answers.remove(&b.id);
        insta::assert_snapshot!(arrival(&answers, "b", None, "--replace").unwrap_err(), @"the old b still answers. Switch it off, or run `stead remove b`. Nothing was changed.");

        for node in [1, 3] {
            sample::status(&mut answers, node).peers.retain(|peer| peer.node != b.id);
        }
        insta::assert_snapshot!(arrival(&answers, "b", None, "--add").unwrap_err(), @"the mesh has another b. If that is lost, use --replace. Nothing was changed.");
        assert_eq!(arrival(&answers, "b", None, "--replace"), Ok(Arrival::Replaces(b)));
    }

    fn arrival(
        answers: &crate::agreement::Answers,
        name: &str,
        key: Option<PublicKey>,
        flag: &str,
    ) -> Result<Arrival, String> {
        let (destination, address) = ("root@new".into(), "192.0.2.9:7832".into());
        let target =
            Target { name: sample::name(name), role: Role::Voter, destination, address, resolved: None };
        let args = Line::parse_from(["deploy", flag]).args;
        Arrival::of(&Agreement::of(answers), &target, key, &args).map_err(|error| error.to_string())
    }
}
