//! The program nft, run once per transaction, with a deadline.
//!
//! **Invariant.** No call lasts longer than [`DEADLINE`]; a child that does not end is killed and collected.

use std::time::Duration;

use tokio::process::Command;

use crate::base::program;

/// A ruleset with tens of thousands of elements takes just over a second.
const DEADLINE: Duration = Duration::from_secs(5);
const MESSAGE_CHARS_MAX: usize = 200;
/// For the operator. A timeout, as during a busy boot, says nothing about what the kernel can do.
pub(crate) const TRIED_AGAIN: &str =
    "nft does not answer in time, and the agent keeps trying: check the load of the server";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the program nft cannot be started: install the package nftables")]
    Missing,
    #[error("no answer within {DEADLINE:?}; the kernel keeps its last rules")]
    Timeout,
    /// The first line that nft printed.
    #[error("{0}")]
    Refused(String),
}

/// A table name that is stable across restarts and unique per agent on this host.
pub(crate) fn table_name(purpose: &str, instance: &str) -> String {
    let name: String = instance.chars().filter(char::is_ascii_alphanumeric).collect();
    format!("stead_{purpose}_{}", name.to_lowercase())
}

/// Runs a script as one transaction.
pub(crate) fn run(script: &str) -> Result<(), Error> {
    call(&["-f", "-"], script).map(drop)
}

/// Checks a script without applying it.
pub(crate) fn check(script: &str) -> Result<(), Error> {
    call(&["-c", "-f", "-"], script).map(drop)
}

/// Runs a listing command and returns its output.
pub(crate) fn list(arguments: &[&str]) -> Result<String, Error> {
    call(arguments, "")
}

fn call(arguments: &[&str], script: &str) -> Result<String, Error> {
    match program::run_blocking(Command::new("nft").args(arguments), script, DEADLINE) {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => {
            let message = output.stderr.lines().next().unwrap_or("nft failed without an error message");
            Err(Error::Refused(message.chars().take(MESSAGE_CHARS_MAX).collect()))
        }
        Err(error @ program::Error::Start { .. }) => {
            tracing::debug!(%error, "nft cannot be started");
            Err(Error::Missing)
        }
        Err(program::Error::Timeout { .. }) => Err(Error::Timeout),
        Err(program::Error::Wait(error)) => Err(Error::Refused(error.to_string())),
    }
}
