//! Installs the program, the key and the configuration on each server, and starts the agents.
//!
//! **Invariant.** The genesis is created once, when all public keys are known; a later run reuses it.

use super::args::DeployArgs;
use super::logins;
use super::program::hash;
use super::server::{Server, all, context};
use super::targets::{ExistingMesh, Target};
use crate::exit::Failure;
use crate::init::{NewNode, Plan, write};
use crate::output::note;
use futures_util::future::join_all;
use std::path::Path;
use stead_deploy::servers::steps::{self, Change, File};
use stead_deploy::servers::{CONFIG_DIR, PROGRAM, RemoteError, UNIT_TEXT};
use stead_proto::id::PublicKey;
use stead_proto::roster::{OperatorRole, Role};
use stead_proto::site::Site;

const GENESIS: &str = "genesis.bin";
/// Only a server that joins later has it.
const ROSTER: &str = "roster.bin";

/// Creates the mesh with `site`, unless `directory` has one.
pub(super) async fn run(
    args: &DeployArgs,
    servers: &mut [Server],
    site: Site,
    directory: &Path,
) -> Result<ExistingMesh, Failure> {
    let keys = all(join_all(servers.iter_mut().map(prepare)).await)?;
    let existing = match ExistingMesh::load(directory)? {
        Some(existing) => existing,
        None => create_mesh(args, servers, &keys, site, directory)?,
    };
    let mut homes = Vec::new();
    for (server, key) in servers.iter().zip(&keys) {
        let is_founder = existing.genesis.members.iter().any(|member| member.key == *key);
        // One that has joined later has its files.
        if !is_founder && server.survey.fact("genesis").is_empty() {
            return Err(reinstalled(server));
        }
        homes.push(is_founder.then(|| directory.join(server.target.name.as_str())));
    }
    all(logins::install(servers, &existing, &context(&existing, directory)?).await)?;
    let starts = servers.iter_mut().zip(&homes).map(async |(server, home)| {
        if let Some(home) = home {
            configure(server, &existing.bytes, home).await?;
        }
        start(server).await
    });
    all(join_all(starts).await)?;
    Ok(existing)
}

pub(super) fn reinstalled(Server { target, .. }: &Server) -> Failure {
    let Target { name, destination, role, .. } = target;
    let option = if *role == Role::Voter { String::new() } else { format!("--{} ", role.as_str()) };
    Failure::Failed(format!(
        "{destination} lacks the key of {name}. If that server is lost or was reinstalled, run \
         `stead deploy {option}{name}={destination} --replace`"
    ))
}

/// Installs the program on a server and creates its key.
pub(super) async fn prepare(server: &mut Server) -> Result<PublicKey, RemoteError> {
    let (host, program) = (&server.host, &server.program);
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
    key.parse().map_err(|_| {
        RemoteError::new(
            host.destination(),
            "read the node's key",
            format!("expected a public key, got {key:?}"),
            None,
        )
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

/// Copies the files of a server from its directory on this machine.
pub(super) async fn configure(server: &mut Server, genesis: &[u8], home: &Path) -> Result<(), RemoteError> {
    let host = &server.host;
    let read = |name: &str| {
        std::fs::read(home.join(name)).map_err(|error| {
            RemoteError::new(
                host.destination(),
                &format!("read {}", home.join(name).display()),
                error.to_string(),
                None,
            )
        })
    };
    let mut files = vec![(GENESIS, genesis.to_vec())];
    files.extend(home.join(ROSTER).exists().then(|| read(ROSTER)).transpose()?.map(|bytes| (ROSTER, bytes)));
    files.push(("agent.toml", read("agent.toml")?));
    let mut changes = Vec::new();
    for (name, bytes) in &files {
        let file = File { path: &format!("{CONFIG_DIR}/{name}"), bytes, hash: &hash(bytes), mode: "600" };
        changes.push(match *name {
            GENESIS => steps::place_immutable(host, &file).await?,
            _ => steps::place_once(host, &file).await?,
        });
    }
    server.changed.extend(changes.contains(&Change::Made).then_some("configuration"));
    Ok(())
}

pub(super) async fn start(server: &mut Server) -> Result<(), RemoteError> {
    if steps::start(&server.host, &hash(UNIT_TEXT.as_bytes())).await? == Change::Made {
        server.changed.push("agent");
        note(&format!("{}: started the agent", server.target.name));
    }
    Ok(())
}
