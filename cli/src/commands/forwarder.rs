//! `stead forwarder`, which the agent starts.

use crate::exit::{Exit, Failure};
use clap::Args;
use std::io::IsTerminal as _;

/// Forward visitors to other servers; the agent starts this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead status     # shows the forwarder of each server
  stead metrics | grep forward"
)]
pub(super) struct ForwarderArgs;

pub(super) fn run() -> Result<Exit, Failure> {
    if std::io::stdin().is_terminal() {
        return Err(Failure::Failed(
            "only the agent starts the forwarder: `stead status` shows its state".into(),
        ));
    }
    stead_node::forwarder::run().map_err(|error| Failure::Failed(error.to_string()))?;
    Ok(Exit::Ok)
}
