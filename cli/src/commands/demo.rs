//! `stead demo`, and the sample site that its nodes serve.

use crate::exit::{Exit, Failure};
use clap::Args;
use std::path::PathBuf;
#[cfg(all(feature = "demo", target_os = "linux"))]
use {
    crate::demo::{self, Options},
    std::io::IsTerminal,
};

/// Run a mesh on this machine, break its servers, and measure outages
#[derive(Debug, Args)]
#[command(after_long_help = "\
The servers are network namespaces of this machine. Nothing outside them is changed, and nothing is left behind. Root is not
needed.

Examples:
  stead demo                  # press Enter for the next scene
  stead demo --auto --json    # without pauses; exit code 0 if no outage was too long")]
pub(super) struct DemoArgs {
    /// Number of servers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: u8,
    /// Do not wait for Enter between scenes; the same as --yes
    #[arg(long, alias = "yes")]
    auto: bool,
    /// Keep the mesh running at the end, until Ctrl-C
    #[arg(long)]
    keep: bool,
    /// Write a chart of the run to this SVG file
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
}

/// Run the sample web site of the demo
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead sample-site a /tmp/hang
  stead sample-site b /tmp/hang     # hangs after `touch /tmp/hang`"
)]
pub(super) struct SampleSiteArgs {
    /// The name of the server, shown on the page
    name: String,
    /// While this file exists, the site accepts connections and never answers
    hang_while: PathBuf,
}

#[cfg(all(feature = "demo", target_os = "linux"))]
pub(super) fn run(args: &DemoArgs, json: bool) -> Result<Exit, Failure> {
    let watched = std::io::stdin().is_terminal() && !args.auto;
    let options =
        Options { nodes: args.nodes, auto: !watched, keep: args.keep, json, picture: args.picture.clone() };
    match demo::run(&options) {
        Ok(true) => Ok(Exit::Ok),
        Ok(false) => Ok(Exit::Failed),
        Err(error) => Err(Failure::Failed(format!("{error:#}"))),
    }
}

#[cfg(all(feature = "demo", target_os = "linux"))]
pub(super) fn sample_site(args: &SampleSiteArgs) -> Result<Exit, Failure> {
    let SampleSiteArgs { name, hang_while } = args;
    match demo::sample_site(name, hang_while.into()) {
        Err(error) => Err(Failure::Failed(format!("{error:#}"))),
    }
}

#[cfg(not(all(feature = "demo", target_os = "linux")))]
pub(super) fn run<A>(_: &A, _json: bool) -> Result<Exit, Failure> {
    Err(Failure::Failed(
        "this build has no demo. On Linux, in stead's source directory, run `cargo run --release -- demo`"
            .into(),
    ))
}

#[cfg(not(all(feature = "demo", target_os = "linux")))]
pub(super) fn sample_site(args: &SampleSiteArgs) -> Result<Exit, Failure> {
    run(args, false)
}
