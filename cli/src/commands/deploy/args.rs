//! The arguments and the help of `stead deploy`. They are outside `commands` because [`super::targets`] reads them too.

use crate::arg_values::new_node;
use clap::Args;
use std::path::PathBuf;
use stead_proto::id::Name;

pub(crate) const OPERATOR: &str = "operator";

/// Install stead on your servers by ssh, and start the mesh
#[derive(Debug, Args)]
#[command(after_long_help = "\
It first checks every server, runs the site's health checks there, and changes nothing if there is a problem. Then it installs missing
packages, copies this program and the token and password files that lie beside the site file, creates a key on each server, and starts
the agents. A site that runs already stays on its server. At the end it lists what is left for you to do.
It uses your ssh with its configuration, and
sudo where you are not root. You can run it again at any time; it does only what is missing. --upgrade replaces the program on one
server after the other, last on the one that serves the site. If a server is unhealthy afterwards, it gets the old program back, and
the upgrade stops.

Examples:
  stead deploy root@web1 root@web2 --witness root@tiny --site site.toml
  stead deploy a=192.0.2.1 b=192.0.2.2 c=192.0.2.3 --check     # change nothing
  stead deploy root@web1 root@web2 --witness root@tiny --upgrade
  stead deploy root@web3 --add --site site.toml
  stead deploy root@web2 --replace --site site.toml            # web2 was lost, and is new
  stead deploy web1 web2 web3 --ssh 'ssh -F ~/.ssh/mesh' --out ./mesh")]
pub(crate) struct DeployArgs {
    /// The ssh destinations of the servers that vote and may serve the site; NAME= sets a server's name
    #[arg(value_name = "[NAME=]DESTINATION", required_unless_present = "newcomers")]
    pub(crate) nodes: Vec<String>,
    /// A server that votes, but never serves the site
    #[arg(long = "witness", value_name = "[NAME=]DESTINATION")]
    pub(crate) witnesses: Vec<String>,
    /// A server that may serve the site, but has no vote
    #[arg(long = "learner", value_name = "[NAME=]DESTINATION")]
    pub(crate) learners: Vec<String>,
    /// The address at which the other servers reach a server, if it differs from its ssh address
    #[arg(long = "address", value_name = "NAME=ADDRESS", value_parser = new_node)]
    pub(crate) addresses: Vec<(Name, String)>,
    /// The site file to start with; you can also apply one later
    #[arg(long, value_name = "FILE")]
    pub(crate) site: Option<PathBuf>,
    /// The network interface for the site's address [default: the default route's interface]
    #[arg(long, value_name = "INTERFACE")]
    pub(crate) uplink: Option<String>,
    /// The directory for your key and the mesh's files [default: ~/.config/stead/mesh]
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// Your name as an operator
    #[arg(long, value_name = "NAME", default_value = OPERATOR)]
    pub(crate) operator: Name,
    /// The program to install; one for each architecture [default: this release]
    #[arg(long = "program", value_name = "FILE")]
    pub(crate) programs: Vec<PathBuf>,
    /// The ssh command
    #[arg(long, value_name = "COMMAND", env = "STEAD_SSH", default_value = "ssh")]
    pub(crate) ssh: String,
    /// Upgrade one server at a time; roll back one that becomes unhealthy
    #[arg(long, conflicts_with = "check")]
    pub(crate) upgrade: bool,
    /// Add these servers to the mesh that runs
    #[arg(long, group = "newcomers", conflicts_with = "upgrade")]
    pub(crate) add: bool,
    /// Put these servers in the place of lost or isolated ones with the same names
    #[arg(long, group = "newcomers", conflicts_with = "upgrade")]
    pub(crate) replace: bool,
    /// Check the servers, show what would be done, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    pub(crate) check: bool,
    /// Go on even if a health check fails, because the application is really down
    #[arg(long)]
    pub(crate) allow_failing_checks: bool,
    /// Do not install missing packages
    #[arg(long)]
    pub(crate) no_packages: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}
