//! Runs the programs that come with a database.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::error::Error;
use crate::base::program::{self, Program};

/// For a statement or a script that has little to do.
pub(super) const QUICK: Duration = Duration::from_secs(10);
/// For a checkpoint, and for the replay before a promotion.
pub(super) const SLOW: Duration = Duration::from_secs(300);
/// A rewind prints nothing until its end, and a copy nothing while it flushes or loads a table.
pub(super) const COPY_SILENCE_MAX: Duration = Duration::from_secs(3_600);
/// Writers may be stalled during a proof.
pub(super) const PROVE_WITHIN: Duration = Duration::from_secs(2);
const START_WITHIN: Duration = Duration::from_secs(2);
const LINE_BYTES_MAX: u64 = 1_024;

/// A command that runs as the database's user, with English messages. `path` comes first in its `$PATH`.
pub(super) fn command_as((user, group): (u32, u32), program: &Path, path: &Path) -> Command {
    let mut command = Command::new(program);
    command.uid(user).gid(group).current_dir("/").env_clear();
    command.env("PATH", format!("{}:/usr/bin:/bin", path.display())).env("LC_ALL", "C");
    crate::base::sys::use_service_defaults(&mut command);
    command
}

/// A job that takes long goes on by itself, although this fails.
pub(super) async fn systemctl(verb: &str, unit: &str) -> Result<(), Error> {
    let mut command = Command::new("systemctl");
    if verb == "stop" {
        // An application that requires the unit must go on, and in a shutdown the job would wait for the agent.
        command.arg("--job-mode=ignore-dependencies");
    }
    command.args([verb, "--", unit]);
    let started = run(command, "", START_WITHIN, drop).await;
    started.map_err(|error| Error::Refused(format!("{error}. See `journalctl -u {unit}`")))
}

/// What a program prints.
pub(super) async fn print(command: &mut Command) -> Result<String, Error> {
    let output = program::run(command, "", QUICK).await?;
    if output.status.success() {
        Ok(output.stdout.trim().into())
    } else {
        // `docker exec` reports a missing program on the standard output.
        let complaint = if output.stderr.trim().is_empty() { &output.stdout } else { &output.stderr };
        Err(Error::Refused(format!("{}: {}", program::name_of(command), complaint.trim())))
    }
}

/// Runs a command to its end. It fails if it prints nothing for `silence_max`.
pub(super) async fn run(
    mut command: Command,
    input: &str,
    silence_max: Duration,
    mut on_percent: impl FnMut(u8),
) -> Result<(), Error> {
    let mut running =
        Program::start(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()))?;
    let (mut to_child, errors) = running.stdin.take().zip(running.stderr.take()).expect("both are pipes");
    // It fits into the pipe. A command that has ended shows that in its status.
    let _ = to_child.write_all(input.as_bytes()).await;
    drop(to_child);
    let (mut errors, mut line, mut message) = (BufReader::new(errors), Vec::new(), String::new());
    while timeout(silence_max, (&mut errors).take(LINE_BYTES_MAX).read_until(b'\n', &mut line))
        .await?
        .is_ok_and(|bytes| bytes > 0)
    {
        let text = String::from_utf8_lossy(&line).trim().to_owned();
        match percent(&text) {
            Some(percent) => on_percent(percent),
            None if text.is_empty() || message.to_lowercase().contains("error") => {}
            None => message = text,
        }
        line.clear();
    }
    match timeout(silence_max, running.wait()).await? {
        Ok(status) if status.success() => Ok(()),
        Ok(status) if message.is_empty() => Err(Error::Refused(status.to_string())),
        Ok(_) | Err(_) => Err(Error::Refused(message)),
    }
}

/// Reads a progress line in the style of `pg_basebackup`.
fn percent(line: &str) -> Option<u8> {
    line.split_once("%)")?.0.rsplit_once(" (")?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn progress_is_passed_on_and_the_first_error_is_kept() {
        let mut command = Command::new("sh");
        command.args(["-c", "cat >&2; exit 1"]);
        let output =
            " 5/20 kB (25%), 0/1 tablespace\npg_basebackup: error: disk full\npg_basebackup: removing it\n";
        let mut percents = Vec::new();
        let result = run(command, output, Duration::from_secs(30), |percent| percents.push(percent)).await;
        assert_eq!(
            (result.unwrap_err().to_string().as_str(), percents),
            ("pg_basebackup: error: disk full", vec![25])
        );
    }
}
