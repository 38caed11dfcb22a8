//! `stead forwarder`, `stead relay` and `stead helper`, which the agent starts.

use crate::exit::{Exit, Failure};
use clap::Args;
use std::io::{self, IsTerminal as _};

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

/// Lead database sessions to the primary; the agent starts this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead status     # shows the databases
  stead metrics | grep database"
)]
pub(super) struct RelayArgs;

/// Read from the network without root; the agent starts this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead status
  stead inspect web1     # shows who listens on which port"
)]
pub(super) struct HelperArgs {
    /// Its job
    pub(super) kind: String,
}

pub(super) fn run(name: &str, companion: impl FnOnce() -> io::Result<()>) -> Result<Exit, Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::Failed(format!(
            "only the agent starts the {name}: `stead status --all` shows its state"
        )));
    }
    companion().map_err(|error| Failure::Failed(error.to_string()))?;
    Ok(Exit::Ok)
}
