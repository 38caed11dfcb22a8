//! Installs the program, the key and the configuration on each server, and starts the agents.
//!
//! **Invariant.** The genesis is created once, when all public keys are known; a later run reuses it.

use super::args::DeployArgs;
use super::logins;
use super::program::{Program, hash};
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
use stead_proto::roster::OperatorRole;
use stead_proto::site::Site;

/// Creates the mesh with `site`, unless `directory` has one.
pub(super) async fn run(
    args: &DeployArgs,
    servers: &mut [Server],
    program: &Program,
    site: Site,
    directory: &Path,
) -> Result<ExistingMesh, Failure> {
    let keys = all(join_all(servers.iter_mut().map(|server| prepare(server, program))).await)?;
    let existing = match ExistingMesh::load(directory)? {
        Some(existing) => existing,
        None => create_mesh(args, servers, &keys, site, directory)?,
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
    all(logins::install(servers, &existing, &context(&existing, directory)?).await)?;
    all(join_all(servers.iter_mut().map(|server| start(server, &existing.bytes, directory))).await)?;
    Ok(existing)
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
