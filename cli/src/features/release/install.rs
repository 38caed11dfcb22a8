//! `stead install-release`, which the agent starts.

use crate::commands::shared::session::block_on;
use crate::exit::{Exit, Failure};
use clap::Args;
use std::path::PathBuf;
use stead_node::features::release::installer;

/// Install a release on this server; the agent starts this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead sync
  stead sync --dry-run"
)]
pub(crate) struct InstallReleaseArgs {
    /// The agent's directory for releases
    directory: PathBuf,
    /// Put the earlier release back
    #[arg(long)]
    undo: bool,
}

pub(crate) fn run(InstallReleaseArgs { directory, undo }: &InstallReleaseArgs) -> Result<Exit, Failure> {
    if *undo { block_on(installer::undo(directory)) } else { block_on(installer::install(directory)) }
        .map(|()| Exit::Ok)
}
