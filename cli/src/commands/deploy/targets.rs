//! The inputs of `stead deploy`: the servers and their roles, the binary, and the files of an earlier run.
//!
//! Deliberately absent: access to servers (see [`stead_deploy::servers`]).

use super::args::DeployArgs;
use crate::context::{Context, DEPLOYED, config_home, context_file};
use crate::exit::Failure;
use crate::init::with_port;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use stead_deploy::servers::Ssh;
use stead_proto::genesis::Genesis;
use stead_proto::id::Name;
use stead_proto::roster::Role;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// A server to deploy to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: Name,
    pub(crate) role: Role,
    /// The destination argument for ssh.
    pub(crate) destination: String,
    /// The address that peers dial, as `host:port`.
    pub(crate) address: String,
    /// What `address` resolves to on this machine, if it is a host name. The roster holds only IP addresses.
    pub(crate) resolved: Option<SocketAddr>,
}

/// All servers, voters first.
pub(crate) async fn targets(args: &DeployArgs, ssh: &Ssh) -> Result<Vec<Target>, Failure> {
    let of = |list: &[String], role| list.iter().map(move |text| (text.clone(), role)).collect::<Vec<_>>();
    let mut wanted = of(&args.nodes, Role::Voter);
    wanted.extend(of(&args.witnesses, Role::Witness));
    wanted.extend(of(&args.learners, Role::Learner));
    if wanted.is_empty() {
        return Err(Failure::Usage("name the new server, as in `stead deploy root@web3 --add`".into()));
    }
    let mut targets: Vec<Target> = Vec::new();
    for (text, role) in wanted {
        let (name, destination) = name_and_destination(&text)?;
        if let Some(other) =
            targets.iter().find(|other| other.name == name || other.destination == destination)
        {
            return Err(Failure::Usage(format!(
                "{} and {destination} are both node {}: list each server once, with a unique name",
                other.destination, other.name
            )));
        }
        let address = match args.addresses.iter().find(|(known, _)| *known == name) {
            Some((_, address)) => address.clone(),
            None => with_port(
                &ssh.hostname(&destination).await.map_err(|error| Failure::Failed(error.to_string()))?,
            ),
        };
        let resolved = resolve(&address).await;
        targets.push(Target { name, role, destination, address, resolved });
    }
    if let Some((name, _)) =
        args.addresses.iter().find(|(name, _)| targets.iter().all(|target| target.name != *name))
    {
        return Err(Failure::Usage(format!("--address names {name}, which is not one of the servers")));
    }
    Ok(targets)
}

/// The address with which a server at this destination joins the roster, if this machine can tell.
pub(crate) async fn ip_of(ssh: &Ssh, destination: &str) -> Option<IpAddr> {
    let address = with_port(&ssh.hostname(destination).await.ok()?);
    let at = address.parse().ok().or(resolve(&address).await)?;
    Some(at.ip().to_canonical())
}

/// Reads `[NAME=]DESTINATION`.
pub(crate) fn name_and_destination(text: &str) -> Result<(Name, String), Failure> {
    let (given, destination) = text.split_once('=').map_or((None, text), |(name, rest)| (Some(name), rest));
    Ok((name_of(given, destination)?, destination.into()))
}

async fn resolve(address: &str) -> Option<SocketAddr> {
    const RESOLVE_WITHIN: Duration = Duration::from_secs(3);
    if address.parse::<SocketAddr>().is_ok() {
        return None;
    }
    preferred(timeout(RESOLVE_WITHIN, lookup_host(address)).await.ok()?.ok()?)
}

/// IPv4 first, because the address may be published in DNS. On a server, its own name is often loopback.
fn preferred(addresses: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    addresses.filter(|address| !address.ip().is_loopback()).min_by_key(SocketAddr::is_ipv6)
}

/// The given name, or else the first label of the host name.
fn name_of(given: Option<&str>, destination: &str) -> Result<Name, Failure> {
    let host = destination.rsplit_once('@').map_or(destination, |(_, host)| host);
    let host = host.strip_prefix("ssh://").unwrap_or(host);
    let is_address = host.parse::<IpAddr>().is_ok();
    let label = host.split('.').next().unwrap_or_default();
    let name = given.unwrap_or(if is_address { "" } else { label });
    name.parse().map_err(|error| {
        Failure::Usage(match given {
            Some(given) => format!("{given:?} is not a valid name: {error}"),
            None => format!("cannot derive a node name from {host}: specify one, as in a={destination}"),
        })
    })
}

/// A mesh whose files already exist on the operator's machine.
pub(crate) struct ExistingMesh {
    pub(crate) genesis: Genesis,
    /// The encoded genesis.
    pub(crate) bytes: Vec<u8>,
    pub(crate) context: Context,
}

impl ExistingMesh {
    /// Loads the files of an earlier run, if any.
    pub(crate) fn load(directory: &Path) -> Result<Option<Self>, Failure> {
        let context_file = context_file(directory);
        if !context_file.exists() {
            return Ok(None);
        }
        let context = Context::load(&context_file).map_err(Failure::Problems)?;
        let unusable = |why: String| {
            Failure::Failed(format!(
                "{}: {why}; choose another --out, or move the directory away",
                directory.display()
            ))
        };
        let mut entries =
            std::fs::read_dir(directory).map_err(|error| unusable(error.to_string()))?.flatten();
        let bytes = entries.find_map(|entry| std::fs::read(entry.path().join("genesis.bin")).ok());
        let bytes = bytes.ok_or_else(|| unusable("no node directory contains a genesis.bin".into()))?;
        let genesis = Genesis::decode(&bytes).map_err(|error| unusable(error.to_string()))?;
        if genesis.cluster().ok() != Some(context.cluster) {
            return Err(unusable("mesh.toml and genesis.bin belong to different meshes".into()));
        }
        Ok(Some(Self { genesis, bytes, context }))
    }

    /// Checks that every target is in the genesis with the same role, or has joined later.
    pub(crate) fn fits(&self, targets: &[Target], directory: &Path) -> Result<(), Failure> {
        let strangers: Vec<&str> = targets
            .iter()
            .filter(|target| !self.has_joined(&target.name))
            .filter(|target| {
                self.genesis
                    .members
                    .iter()
                    .all(|member| (&member.name, member.role) != (&target.name, target.role))
            })
            .map(|target| target.name.as_str())
            .collect();
        if strangers.is_empty() {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "the mesh in {} was not created with {} in that role: add servers with --add, or \
             choose another --out for a new mesh",
            directory.display(),
            strangers.join(", ")
        )))
    }

    fn has_joined(&self, name: &Name) -> bool {
        let is_founder = |key| self.genesis.members.iter().any(|member| member.key == key);
        self.context.nodes.iter().any(|node| node.name == *name && !is_founder(node.key))
    }
}

/// The local directory of the mesh's files.
pub(crate) fn directory(args: &DeployArgs) -> Result<PathBuf, Failure> {
    args.out.clone().map_or_else(default_directory, Ok)
}

pub(crate) fn default_directory() -> Result<PathBuf, Failure> {
    let home = config_home(|name| std::env::var_os(name))
        .ok_or_else(|| Failure::Usage("$HOME is not set: add --out DIR".into()))?;
    Ok(home.join(DEPLOYED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_named_after_its_host_unless_it_is_named() {
        let name = |given, destination| name_of(given, destination).map(|name| name.to_string()).ok();
        assert_eq!(name(None, "root@web1.example.org").as_deref(), Some("web1"));
        assert_eq!(name(None, "tiny").as_deref(), Some("tiny"));
        assert_eq!(name(Some("a"), "root@192.0.2.1").as_deref(), Some("a"));
        assert_eq!(
            (name(None, "root@192.0.2.1"), name(Some("A B"), "x"), name(None, "fd00::1")),
            (None, None, None)
        );
    }

    #[test]
    fn a_host_name_is_registered_with_its_ipv4_address_and_never_with_loopback() {
        let all =
            ["127.0.1.1:7832", "[2001:db8::1]:7832", "192.0.2.1:7832"].map(|text| text.parse().unwrap());
        let of_first = |count| preferred(all.into_iter().take(count));
        assert_eq!([of_first(1), of_first(2), of_first(3)], [None, Some(all[1]), Some(all[2])]);
    }
}
