//! Runs programs, and waits for conditions.

use anyhow::{Context as _, bail, ensure};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(200);

/// Fails with the command that installs whatever is missing.
pub(crate) fn require(needed: &[&str]) -> anyhow::Result<()> {
    let missing = stead_test_needs::missing(needed);
    ensure!(
        !missing.contains(&stead_test_needs::ROOT),
        "run this as root: sudo -E env \"PATH=$PATH\" cargo lab machines"
    );
    ensure!(
        missing.is_empty(),
        "this needs {}.\n{}",
        missing.join(", "),
        stead_test_needs::remedies(&missing)
    );
    Ok(())
}

/// Runs a program to its end, and returns its standard output. An error has all that it printed.
pub(crate) fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let (printed, complaints) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{}\n{printed}{complaints}", output.status);
    Ok(printed.into_owned())
}

/// A bash script on the host, which ends at the first command that fails.
pub(crate) fn bash(script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]);
    command
}

/// Repeats `look` until it succeeds. After `seconds`, fails with its last error.
pub(crate) fn until<T>(
    what: &str,
    seconds: u64,
    mut look: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        match look() {
            Ok(seen) => return Ok(seen),
            Err(error) if Instant::now() >= deadline => {
                bail!("waited {seconds} s in vain until {what}: {error:#}")
            }
            Err(_) => thread::sleep(POLL_EVERY),
        }
    }
}
