//! `stead deploy`: installs a mesh on servers over ssh.
//!
//! ```text
//! connect ─▶ check all servers ─▶ install program, create keys ─▶ create genesis locally
//!         ─▶ copy files, start agents ─▶ wait until healthy
//! ```
//!
//! **Invariant.** No server is changed unless all pass the checks. The genesis is created once, when all
//! public keys are known; a later run reuses it.

mod args;
mod firewall;
mod logins;
mod output;
mod program;
mod server;
mod targets;
mod upgrade;

use super::init::first_site;
use super::shared::change::confirm;
use super::shared::session::{Global, Session};
use crate::agreement::Agreement;
use crate::ask::{MeshAccess, query_all};
use crate::exit::{Exit, Failure};
use crate::init::{NewNode, Plan, write};
use crate::json::Health;
use crate::output::{Output, note};
use crate::{preflight, progress, view};
pub(super) use args::DeployArgs;
use futures_util::future::join_all;
use output::{Deployed, DeployedNode};
use program::{Program, hash};
use server::{Server, context};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use stead_deploy::servers::steps::{self, Change, File};
use stead_deploy::servers::{
    CONFIG_DIR, Finding, Host, PROGRAM, RemoteError, Requirements, Ssh, Survey, UNIT_TEXT,
};
use stead_proto::id::{Name, PublicKey};
use stead_proto::roster::OperatorRole;
use stead_proto::site::Site;
use targets::{ExistingMesh, Target, context_file, directory, targets};
use tokio::time::{Instant, sleep};

/// Counted from when all agents are started.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(200);
const ASK_WITHIN: Duration = Duration::from_millis(1_500);

pub(super) fn run(args: &DeployArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start: {error}")))?;
    let ended = runtime.block_on(async {
        tokio::select! {
            ended = deploy(args, global, output) => ended,
            _ = tokio::signal::ctrl_c() => Err(Failure::Failed(
                "interrupted; run the same command again to continue".into(),
            )),
        }
    });
    runtime.shutdown_background();
    ended
}

async fn deploy(args: &DeployArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    let started = Instant::now();
    let ssh = Ssh::new(&args.ssh)
        .map_err(|error| Failure::Failed(format!("cannot create a directory for ssh sockets: {error}")))?;
    let (program, directory) = (Program::load(args.program.as_deref())?, directory(args)?);
    let targets = targets(args, &ssh).await?;
    let names: Vec<&Name> = targets.iter().map(|target| &target.name).collect();
    let site = first_site(args.site.as_deref(), &names)?;
    let existing = ExistingMesh::load(&directory)?;
    // An upgrade goes by the current roster instead.
    if let Some(existing) = existing.as_ref().filter(|_| !args.upgrade) {
        existing.fits(&targets, &directory)?;
    }
    let mut servers = survey_servers(&ssh, targets).await?;
    let todo = plan_changes(args, &servers, &program, existing.as_ref())?;
    if cfg!(feature = "demo") && args.program.is_none() && (args.upgrade || !todo.is_empty()) {
        note(
            "This build contains the demo and its SYN flooder. To keep them off your servers, deploy with the \
             build from `cargo install --locked --path cli --no-default-features`.",
        );
    }
    if args.upgrade {
        let Some(existing) = &existing else {
            return Err(Failure::Usage(format!(
                "cannot upgrade: there is no mesh in {}",
                directory.display()
            )));
        };
        confirm("This will install the program and restart the agent, on one server at a time.", args.yes)
            .await?;
        let _locks = all(join_all(servers.iter().map(|server| steps::lock(&server.host))).await)?;
        upgrade::run(&mut servers, &program, existing, &directory).await?;
        let cluster = Some(existing.context.cluster.to_string());
        output.document(&deployed(&servers, &site, cluster, &directory, 0, true, started), output::render)?;
        return Ok(Exit::Ok);
    }
    if existing.is_none() {
        check_site(args, &site, &servers).await;
    }
    if args.check || todo.is_empty() {
        for line in &todo {
            note(line);
        }
        look_for_tokens(&site, &mut servers).await?;
        let mut well = false;
        if let Some(existing) = existing.as_ref().filter(|_| todo.is_empty()) {
            let access = context(existing, &directory)?;
            if !args.check {
                all(logins::install(&mut servers, existing, &access).await)?;
            }
            well = wait(&access, &servers, ASK_WITHIN).await.is_ok();
            if well && !args.check {
                firewall::turn_on(&Session::with(access, *output, global), args.site.as_deref()).await?;
            }
        }
        let cluster = existing.as_ref().map(|existing| existing.context.cluster.to_string());
        let done = deployed(&servers, &site, cluster, &directory, todo.len(), well, started);
        output.document(&done, output::render)?;
        return Ok(if well { Exit::Ok } else { Exit::Degraded });
    }
    let question = format!("Planned changes:\n  {}", todo.join("\n  "));
    confirm(&question, args.yes).await?;
    let locked = join_all(servers.iter().map(|server| steps::lock(&server.host))).await;
    let _locks = all(locked)?;

    let keys = join_all(servers.iter_mut().map(|server| prepare(server, &program))).await;
    let keys = all(keys)?;
    let existing = match existing {
        Some(existing) => existing,
        None => create_mesh(args, &servers, &keys, site.clone(), &directory)?,
    };
    for (server, key) in servers.iter().zip(&keys) {
        let known = existing.genesis.members.iter().find(|member| member.name == server.target.name);
        if known.is_some_and(|member| member.key != *key) {
            return Err(Failure::Failed(format!(
                "the key of {} has changed since the mesh was created, so the server was reinstalled. \
                 Run `stead remove {}`, then add it again with `stead admit`",
                server.target.name, server.target.name
            )));
        }
    }
    let access = context(&existing, &directory)?;
    all(logins::install(&mut servers, &existing, &access).await)?;
    let results = join_all(servers.iter_mut().map(|server| start(server, &existing.bytes, &directory))).await;
    all(results)?;
    let waited = wait(&access, &servers, HEALTHY_WITHIN);
    let waited = progress::during("waiting until the mesh is healthy", waited).await;
    if let Err(why) = waited {
        let logs =
            join_all(servers.iter().map(async |s| (s.target.name.clone(), steps::journal(&s.host).await)))
                .await;
        let logs =
            logs.iter().map(|(name, log)| format!("--- {name}\n{}", log.trim_end())).collect::<Vec<_>>();
        return Err(Failure::Failed(format!(
            "all agents run, but the mesh is still unhealthy after {} s: {why}. Does a firewall block UDP port 7832 between the \
             servers, or from here?\n{}",
            HEALTHY_WITHIN.as_secs(),
            logs.join("\n")
        )));
    }
    firewall::turn_on(&Session::with(access, *output, global), args.site.as_deref()).await?;
    look_for_tokens(&site, &mut servers).await?;
    let cluster = Some(existing.context.cluster.to_string());
    output.document(&deployed(&servers, &site, cluster, &directory, 0, true, started), output::render)?;
    Ok(Exit::Ok)
}

async fn check_site(args: &DeployArgs, site: &Site, servers: &[Server]) {
    let servers = servers.iter().map(|Server { target, survey, .. }| preflight::Server {
        name: target.name.clone(),
        role: target.role,
        addresses: vec![target.address.clone()],
        vendor: survey.fact("vendor").into(),
    });
    let file = args.site.clone().unwrap_or_default();
    preflight::print(&preflight::check_with_progress(site, &file, servers.collect()).await);
}

/// Notes which tokens each server needs and does not have yet.
async fn look_for_tokens(site: &Site, servers: &mut [Server]) -> Result<(), Failure> {
    let looked = servers.iter_mut().map(async |server| {
        let mut tokens = if server.target.role.serves() { site.token_files() } else { BTreeSet::new() };
        let fence = site.fence.iter().filter(|fence| fence.by.contains(&server.target.name));
        tokens.extend(fence.flat_map(|fence| &fence.steps).map(|step| step.token_file.as_str()));
        let tokens: Vec<String> = tokens.into_iter().map(String::from).collect();
        if !tokens.is_empty() {
            server.missing = steps::missing(&server.host, &tokens).await?;
        }
        Ok(())
    });
    all(join_all(looked).await).map(drop)
}

/// Connects to all servers and surveys them. Reports the failures of all servers together.
async fn survey_servers(ssh: &Arc<Ssh>, targets: Vec<Target>) -> Result<Vec<Server>, Failure> {
    let mut hosts = Vec::new();
    // One at a time, because ssh may prompt.
    for target in &targets {
        let connected = Host::connect(ssh.clone(), &target.destination);
        hosts.push(progress::during(&format!("connecting to {}", target.destination), connected).await);
    }
    let mut hosts = all_before_changes(hosts)?;
    let surveys = progress::during("checking the servers", join_all(hosts.iter().map(Survey::of))).await;
    let surveys = all_before_changes(surveys)?;
    for (host, survey) in hosts.iter_mut().zip(&surveys) {
        if survey.needs_sudo() {
            host.use_sudo();
        }
    }
    let servers = targets.into_iter().zip(hosts).zip(surveys);
    Ok(servers
        .map(|((target, host), survey)| Server {
            target,
            host,
            survey,
            changed: Vec::new(),
            missing: Vec::new(),
        })
        .collect())
}

/// Returns the planned changes, one line per server, or fails with all blocking problems.
fn plan_changes(
    args: &DeployArgs,
    servers: &[Server],
    program: &Program,
    existing: Option<&ExistingMesh>,
) -> Result<Vec<String>, Failure> {
    let genesis = existing.map(|existing| hash(&existing.bytes));
    let wanted = Requirements {
        machine: program.machine.into(),
        glibc: program.glibc,
        genesis: genesis.clone(),
        names_uplink: args.uplink.is_some(),
    };
    let (mut stops, mut todo) = (Vec::new(), Vec::new());
    for server in servers {
        let name = &server.target.name;
        for finding in server.survey.findings(&wanted) {
            match finding {
                Finding::Stop(text) => stops.push(format!("{name} ({}): {text}", server.target.destination)),
                Finding::Note(text) => note(&format!("{name}: {text}")),
            }
        }
        let missing = missing(server, program, genesis.as_deref());
        if !missing.is_empty() {
            let (role, address) = (server.target.role.as_str(), &server.target.address);
            todo.push(format!("{name} ({role}, {address}): {}", missing.join(", ")));
        }
    }
    if stops.is_empty() {
        Ok(todo)
    } else {
        Err(Failure::Failed(format!("{}\nNothing was changed.", stops.join("\n"))))
    }
}

fn missing(server: &Server, program: &Program, genesis: Option<&str>) -> Vec<&'static str> {
    let survey = &server.survey;
    let mut missing = Vec::new();
    if survey.fact("program") != program.hash {
        match survey.runs_stead() {
            true => note(&format!(
                "{}: runs a different build of stead; --upgrade replaces it",
                server.target.name
            )),
            false => missing.push("install stead"),
        }
    }
    if survey.fact("key") != "yes" {
        missing.push("create a key");
    }
    if genesis.is_none_or(|genesis| survey.fact("genesis") != genesis) {
        missing.push("configure it");
    }
    if !survey.runs_stead() {
        missing.push("start the agent");
    }
    missing
}

/// Installs the program on a server and creates its key.
async fn prepare(server: &mut Server, program: &Program) -> Result<PublicKey, RemoteError> {
    let host = &server.host;
    if !server.survey.runs_stead() {
        let file = File { path: PROGRAM, bytes: &program.bytes, hash: &program.hash, mode: "755" };
        if steps::place(host, &file).await? == Change::Made {
            server.changed.push("program");
        }
        let version = steps::try_program(host, PROGRAM).await?;
        note(&format!("{}: installed {version}", server.target.name));
    }
    let key = steps::key(host).await?;
    if server.survey.fact("key") != "yes" {
        server.changed.push("key");
    }
    key.parse().map_err(|_| RemoteError {
        destination: host.destination().into(),
        step: "read the node's key".into(),
        why: format!("expected a public key, got {key:?}"),
        advice: None,
    })
}

/// Creates the genesis and the operator's key on this machine.
fn create_mesh(
    args: &DeployArgs,
    servers: &[Server],
    keys: &[PublicKey],
    site: Site,
    directory: &Path,
) -> Result<ExistingMesh, Failure> {
    if let Some(parent) = directory.parent() {
        std::fs::create_dir_all(parent)
            .map_err(|error| Failure::Failed(format!("cannot create {}: {error}", parent.display())))?;
    }
    let node = |(server, key): (&Server, &PublicKey)| {
        let Target { name, role, address, resolved, .. } = &server.target;
        let mut node = NewNode { key: Some(*key), ..NewNode::new(name.clone(), *role, address) };
        node.addresses.extend(resolved.map(|address| address.to_string()));
        match &args.uplink {
            Some(uplink) => node.with("uplink", uplink.as_str()),
            None => node,
        }
    };
    let plan = Plan {
        nodes: servers.iter().zip(keys).map(node).collect(),
        operators: vec![(args.operator.clone(), OperatorRole::Admin)],
        site,
        out: directory.into(),
    };
    write(&plan).map_err(|error| Failure::Failed(error.to_string()))?;
    ExistingMesh::load(directory)?
        .ok_or_else(|| Failure::Failed("the mesh's files disappeared right after they were written".into()))
}

/// Copies a server's files and starts its agent.
async fn start(server: &mut Server, genesis: &[u8], directory: &Path) -> Result<(), RemoteError> {
    let (host, name) = (&server.host, &server.target.name);
    let own = directory.join(name.as_str()).join("agent.toml");
    let config = std::fs::read(&own).map_err(|error| RemoteError {
        destination: host.destination().into(),
        step: format!("read {}", own.display()),
        why: error.to_string(),
        advice: None,
    })?;
    let (genesis_path, config_path) =
        (format!("{CONFIG_DIR}/genesis.bin"), format!("{CONFIG_DIR}/agent.toml"));
    let genesis_hash = hash(genesis);
    let genesis = File { path: &genesis_path, bytes: genesis, hash: &genesis_hash, mode: "600" };
    let mut configured = steps::place_immutable(host, &genesis).await?;
    let config_hash = hash(&config);
    let config = File { path: &config_path, bytes: &config, hash: &config_hash, mode: "600" };
    if steps::place_once(host, &config).await? == Change::Made {
        configured = Change::Made;
    }
    if configured == Change::Made {
        server.changed.push("configuration");
    }
    if steps::start(host, &hash(UNIT_TEXT.as_bytes())).await? == Change::Made {
        server.changed.push("agent");
        note(&format!("{name}: started the agent"));
    }
    Ok(())
}

/// Waits until all servers answer and the mesh is healthy.
async fn wait(access: &MeshAccess, servers: &[Server], within: Duration) -> Result<(), String> {
    let end = Instant::now() + within;
    loop {
        let answers = query_all(access, ASK_WITHIN).await;
        let agreement = Agreement::of(&answers);
        let silent = |server: &&Server| {
            !answers.values().any(|heard| heard.name == server.target.name && heard.answer.is_ok())
        };
        let silent: Vec<&str> = servers.iter().filter(silent).map(|s| s.target.name.as_str()).collect();
        let mesh = view::mesh(&agreement);
        if silent.is_empty() && mesh.health == Health::Ok {
            return Ok(());
        }
        if Instant::now() >= end {
            return Err(match silent.is_empty() {
                true => mesh.advice.join("; "),
                false => format!("no answer from {}", silent.join(", ")),
            });
        }
        sleep(POLL_EVERY).await;
    }
}

fn deployed(
    servers: &[Server],
    site: &Site,
    cluster: Option<String>,
    directory: &Path,
    to_do: usize,
    well: bool,
    started: Instant,
) -> Deployed {
    let node = |server: &Server| DeployedNode {
        name: server.target.name.to_string(),
        role: server.target.role.as_str().into(),
        destination: server.target.destination.clone(),
        address: server.target.address.clone(),
        changed: server.changed.iter().map(ToString::to_string).collect(),
        missing: server.missing.clone(),
    };
    Deployed {
        cluster,
        context: context_file(directory).display().to_string(),
        nodes: servers.iter().map(node).collect(),
        to_do,
        tiebreaker: site.charter.tiebreaker.is_some(),
        well,
        took_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
    }
}

/// Collects the results of a step that may have changed some servers.
fn all<T>(results: Vec<Result<T, RemoteError>>) -> Result<Vec<T>, Failure> {
    gather(results, "The other servers are done. Run the same command again to continue.")
}

/// Collects the results of a step that precedes any change.
fn all_before_changes<T>(results: Vec<Result<T, RemoteError>>) -> Result<Vec<T>, Failure> {
    gather(results, "Nothing was changed.")
}

fn gather<T>(results: Vec<Result<T, RemoteError>>, then: &str) -> Result<Vec<T>, Failure> {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(error.to_string()),
        }
    }
    if errors.is_empty() {
        return Ok(values);
    }
    errors.push(then.into());
    Err(Failure::Failed(errors.join("\n")))
}
