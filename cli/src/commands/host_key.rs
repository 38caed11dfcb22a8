//! `stead host-key`, which `stead deploy` runs on each server.

use crate::exit::{Exit, Failure};
use crate::output::text;
use clap::Args;
use std::path::PathBuf;
use stead_node::base::identity::Identity;

/// Create the key of this server, unless it exists, and print the public key
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead host-key /etc/stead/node.key
  stead host-key /etc/stead/node.key | cut -c1-8     # only the first eight digits"
)]
pub(super) struct HostKeyArgs {
    /// The key file
    file: PathBuf,
}

pub(super) fn run(args: &HostKeyArgs) -> Result<Exit, Failure> {
    let file = &args.file;
    let identity = if file.exists() { Identity::load(file) } else { Identity::create(file) };
    let identity = identity.map_err(|error| Failure::Failed(error.to_string()))?;
    text(&format!("{}\n", identity.public()))?;
    Ok(Exit::Ok)
}
