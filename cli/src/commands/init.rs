//! `stead init`.

use crate::args::InitArgs;
use crate::exit::{Exit, Failure};
use crate::init::{InitError, NewNode, Plan, write};
use crate::json::{Made, MadeNode};
use crate::output::Output;
use crate::site_file::SiteFile;
use crate::{preflight, render};
use std::path::{Path, PathBuf};
use stead_proto::id::{Name, NodeId};
use stead_proto::roster::{OperatorRole, Role};
use stead_proto::site::Site;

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
    }
    let made = |((id, directory), (name, _, address)): (&(NodeId, PathBuf), (&Name, Role, &str))| MadeNode {
        name: name.to_string(),
        id: id.0,
        address: address.into(),
        directory: directory.display().to_string(),
    };
    let nodes = written.nodes.iter().zip(args.all()).map(made);
    let made = Made {
        cluster: written.cluster.to_string(),
        nodes: nodes.collect(),
        context: written.contexts.first().map(|path| path.display().to_string()).unwrap_or_default(),
    };
    output.document(&made, render::made)?;
    Ok(Exit::Ok)
}

fn plan(args: &InitArgs) -> Result<Plan, Failure> {
    let names: Vec<&Name> = args.all().map(|(name, _, _)| name).collect();
    let site = first_site(args.site.as_deref(), &names)?;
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

/// The site that a mesh of these nodes begins with: what the file says, or none yet.
pub(super) fn first_site(file: Option<&Path>, names: &[&Name]) -> Result<Site, Failure> {
    let Some(path) = file else { return Ok(Site::default()) };
    let file = SiteFile::load(path).map_err(Failure::Problems)?;
    let problems = file.unknown_nodes(names);
    if problems.is_empty() { Ok(file.site) } else { Err(Failure::Problems(problems)) }
}

fn failure(error: InitError) -> Failure {
    match error {
        InitError::Exists(_) | InitError::Unsound(_) | InitError::Size(_) => {
            Failure::Usage(error.to_string())
        }
        InitError::Key(_) | InitError::Write { .. } => Failure::Failed(error.to_string()),
    }
}
