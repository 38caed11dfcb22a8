//! The operator's own command that moves an endpoint: `COMMAND… claim|release ENDPOINT ADDRESS EPOCH`.
//!
//! There is no gate. When `release` *starts*, the lease has ended and peers know it, so the next holder's
//! `claim` may run concurrently or earlier. A node that loses power or network runs no `release`. A command
//! may also run twice with the same arguments. So it must be idempotent, and the provider that it calls must
//! reject an epoch lower than the highest one seen. Epochs increase with each change of holder and compare as
//! two numbers, `PLAN.RANK`.
//!
//! Deliberately absent: waiting for `release` before giving up the lease. That would guarantee nothing,
//! because a silent holder's lease expires without any command.
//!
//! **Invariant.** A command that hangs is killed, and affects only its own endpoint.

use std::process::ExitStatus;
use std::time::Duration;

use stead_proto::id::Name;
use stead_proto::mesh::Serving;
use tokio::process::Command;

use crate::base::program;
use crate::service::start_failure;

/// The command's timeout.
const WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the command is empty")]
    Empty,
    /// With the cause that [`start_failure::explain`] has found.
    #[error("{0}")]
    Unusable(String),
    #[error("{call}: {source}")]
    Run { call: String, source: std::io::Error },
    #[error("{call}: {status}")]
    Failed { call: String, status: ExitStatus },
    #[error("{call}: killed after {} s; make it run longer work in the background", WITHIN.as_secs())]
    Timeout { call: String },
}

/// Runs the command to completion, calling `meanwhile` while it waits.
pub(crate) fn run(
    command: &[String],
    verb: &str,
    endpoint: &Name,
    serving: &Serving,
    meanwhile: impl FnMut(),
) -> Result<(), Error> {
    let (name, arguments) = command.split_first().ok_or(Error::Empty)?;
    let (mut command, call) = (Command::new(name), format!("{name} {verb}"));
    command.args(arguments).args([
        verb,
        endpoint.as_str(),
        &serving.spec.address.to_string(),
        &serving.epoch.to_string(),
    ]);
    match program::run_while(&mut command, WITHIN, meanwhile) {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Error::Failed { call, status }),
        Err(program::Error::Timeout { .. }) => Err(Error::Timeout { call }),
        Err(program::Error::Start { source, .. } | program::Error::Wait(source)) => {
            Err(start_failure::explain(name, &source).map_or(Error::Run { call, source }, Error::Unusable))
        }
    }
}
