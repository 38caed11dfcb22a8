//! `stead init`.

use crate::arg_values::new_node;
use crate::exit::{Exit, Failure};
use crate::init::{InitError, NewNode, Plan, write};
use crate::json::Document;
use crate::output::Output;
use crate::preflight;
use crate::render::{FEW_VOTERS_WARNING, SYSTEMD_HINT, short};
use crate::site_file::SiteFile;
use clap::Args;
use serde::Serialize;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use stead_proto::id::{Name, NodeId};
use stead_proto::roster::{OperatorRole, Role};

/// Create the keys and configuration files of a new mesh
#[derive(Debug, Args)]
#[command(after_long_help = "\
Examples:
  stead init --node a=10.0.0.1 --node b=10.0.0.2 --witness w=10.0.0.3 --site site.toml ./mesh
  stead init --node a=web1 --node b=web2 --operator ann --operator bob=caretaker ./mesh")]
pub(super) struct InitArgs {
    /// The directory for all files; it must not exist yet
    out_dir: PathBuf,
    /// A server that votes and may serve the site
    #[arg(long = "node", value_name = "NAME=ADDRESS", value_parser = new_node, required = true)]
    nodes: Vec<(Name, String)>,
    /// A server that votes, but never serves the site
    #[arg(long = "witness", value_name = "NAME=ADDRESS", value_parser = new_node)]
    witnesses: Vec<(Name, String)>,
    /// A server that may serve the site, but has no vote
    #[arg(long = "learner", value_name = "NAME=ADDRESS", value_parser = new_node)]
    learners: Vec<(Name, String)>,
    /// The site file to start with; you can also apply one later
    #[arg(long, value_name = "FILE")]
    site: Option<PathBuf>,
    /// The network interface for the site's address [default: the default route's interface]
    #[arg(long, value_name = "INTERFACE")]
    uplink: Option<String>,
    /// An operator and their role: admin, caretaker or viewer [default role: admin]
    #[arg(long = "operator", value_name = "NAME[=ROLE]", value_parser = new_operator, default_value = "operator")]
    operators: Vec<(Name, OperatorRole)>,
}

impl InitArgs {
    /// All nodes, voters first.
    fn all(&self) -> impl Iterator<Item = (&Name, Role, &str)> {
        let of = |nodes, role| {
            let nodes: &Vec<(Name, String)> = nodes;
            nodes.iter().map(move |(name, address)| (name, role, address.as_str()))
        };
        of(&self.nodes, Role::Voter)
            .chain(of(&self.witnesses, Role::Witness))
            .chain(of(&self.learners, Role::Learner))
    }
}

fn new_operator(text: &str) -> Result<(Name, OperatorRole), String> {
    let (name, role) = text.split_once('=').unwrap_or((text, "admin"));
    let roles = [OperatorRole::Admin, OperatorRole::Caretaker, OperatorRole::Viewer];
    let role = roles.into_iter().find(|known| known.as_str() == role);
    let role = role.ok_or("write admin, caretaker or viewer after the =")?;
    Ok((name.parse::<Name>().map_err(|error| error.to_string())?, role))
}

/// `init`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct CreatedMesh {
    /// The mesh ID, 64 hexadecimal digits.
    cluster: String,
    /// The directory of each node.
    nodes: Vec<CreatedNode>,
    /// The operator's context file.
    context: String,
}

impl Document for CreatedMesh {
    const KIND: &'static str = "init";
}

/// A node of a new mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct CreatedNode {
    /// The node's name.
    name: String,
    /// The node's ID.
    id: u64,
    /// The `host:port` at which its peers reach it.
    address: String,
    /// Its directory.
    directory: String,
}

pub(super) fn run(args: &InitArgs, output: &Output) -> Result<Exit, Failure> {
    let plan = plan(args)?;
    let written = write(&plan).map_err(failure)?;
    if let Some(file) = &args.site {
        let servers = args.all().map(|(name, role, address)| preflight::Server {
            name: name.clone(),
            role,
            addresses: vec![address.into()],
            vendor: String::new(),
        });
        preflight::print(&preflight::check(&plan.site, file, &servers.collect::<Vec<_>>()));
        if plan.site.firewall.is_some() {
            let file = file.display();
            crate::output::note(&format!(
                "stead: the firewall is still off. Once the agents run, `stead apply {file}` tries it."
            ));
        }
    }
    let made =
        |((id, directory), (name, _, address)): (&(NodeId, PathBuf), (&Name, Role, &str))| CreatedNode {
            name: name.to_string(),
            id: id.0,
            address: address.into(),
            directory: directory.display().to_string(),
        };
    let nodes = written.nodes.iter().zip(args.all()).map(made);
    let made = CreatedMesh {
        cluster: written.cluster.to_string(),
        nodes: nodes.collect(),
        context: written.contexts.first().map(|path| path.display().to_string()).unwrap_or_default(),
    };
    output.document(&made, render)?;
    Ok(Exit::Ok)
}

fn plan(args: &InitArgs) -> Result<Plan, Failure> {
    let names: Vec<&Name> = args.all().map(|(name, _, _)| name).collect();
    let site = first_file(args.site.as_deref(), &names)?.map(|file| file.site).unwrap_or_default();
    let node = |(name, role, address): (&Name, Role, &str)| {
        let node = NewNode::new(name.clone(), role, address);
        match &args.uplink {
            Some(uplink) => node.with("uplink", uplink.as_str()),
            None => node,
        }
    };
    if !args.operators.iter().any(|(_, role)| *role == OperatorRole::Admin) {
        return Err(Failure::Usage(
            "no operator is an admin, so no one could apply a site: add --operator NAME".into(),
        ));
    }
    Ok(Plan {
        nodes: args.all().map(node).collect(),
        operators: args.operators.clone(),
        site,
        out: args.out_dir.clone(),
    })
}

/// The initial site file, if one is given.
pub(super) fn first_file(file: Option<&Path>, names: &[&Name]) -> Result<Option<SiteFile>, Failure> {
    let Some(path) = file else { return Ok(None) };
    let file = SiteFile::load(path).map_err(Failure::Problems)?;
    let problems = file.unknown_nodes(names);
    if problems.is_empty() { Ok(Some(file)) } else { Err(Failure::Problems(problems)) }
}

fn failure(error: InitError) -> Failure {
    match error {
        InitError::Exists(_) | InitError::Invalid(_) | InitError::Size(_) => {
            Failure::Usage(error.to_string())
        }
        InitError::Key(_) | InitError::Write { .. } => Failure::Failed(error.to_string()),
    }
}

fn render(made: &CreatedMesh) -> String {
    let mut text =
        format!("Created mesh {} with {} servers.\n\nNext:\n", short(&made.cluster), made.nodes.len());
    text.push_str("1. Copy each directory to its server, readable by root only:\n");
    for node in &made.nodes {
        let host = node.address.rsplit_once(':').map_or(node.address.as_str(), |(host, _)| host);
        let _ = writeln!(text, "     scp -rp {}/. root@{host}:/etc/stead/", node.directory);
    }
    text.push_str(
        "2. Start the agent on each server, the first time with --create:\n     stead agent --config /etc/stead/agent.toml --create\n",
    );
    text.push_str(SYSTEMD_HINT);
    text.push_str("3. Check the mesh:\n");
    let _ = writeln!(text, "     stead --context {} status", made.context);
    if made.nodes.len() < 3 {
        text.push_str(FEW_VOTERS_WARNING);
    }
    let directory = std::path::Path::new(&made.context).parent().unwrap_or(std::path::Path::new("."));
    let _ = writeln!(
        text,
        "\nKeep {} secret, and keep a copy elsewhere: its operator.key controls this mesh. Delete the servers' \
         directories here after copying them.",
        directory.display()
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn init_says_what_comes_next() {
        let node = |name: &str, id| CreatedNode {
            name: name.into(),
            id,
            address: format!("10.0.0.{id}:7832"),
            directory: format!("mesh/{name}"),
        };
        let made_mesh = CreatedMesh {
            cluster: "ab".repeat(32),
            nodes: vec![node("a", 1), node("b", 2)],
            context: "mesh/operator/mesh.toml".into(),
        };
        insta::assert_snapshot!(render(&made_mesh));
    }
}
