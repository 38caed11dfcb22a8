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

use std::process::{Command, Stdio};
use std::time::Duration;

use stead_proto::id::Name;
use stead_proto::mesh::Serving;
use stead_proto::time::Span;

use crate::clock;
use crate::service::start_failure;

/// The command's timeout.
const WITHIN: Span = Span::from_ms(10_000);
const POLL: Duration = Duration::from_millis(10);

/// Runs the command to completion, calling `meanwhile` while it waits.
pub(crate) fn run(
    command: &[String],
    verb: &str,
    endpoint: &Name,
    serving: &Serving,
    mut meanwhile: impl FnMut(),
) -> Result<(), String> {
    let Some((program, arguments)) = command.split_first() else { return Err("the command is empty".into()) };
    let failed = |error: std::io::Error| format!("{program} {verb}: {error}");
    let mut child = Command::new(program)
        .args(arguments)
        .args([verb, endpoint.as_str(), &serving.spec.address.to_string(), &serving.epoch.to_string()])
        .stdin(Stdio::null())
        .spawn()
        .map_err(|error| start_failure::explain(program, &error).unwrap_or_else(|| failed(error)))?;
    let end = clock::now().after(WITHIN);
    while clock::now() < end {
        match child.try_wait().map_err(failed)? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(format!("{program} {verb}: {status}")),
            None => {}
        }
        meanwhile();
        std::thread::sleep(POLL);
    }
    child.kill().and_then(|()| child.wait()).map_err(failed)?;
    Err(format!("{program} {verb}: killed after {WITHIN}; make it run longer work in the background"))
}
