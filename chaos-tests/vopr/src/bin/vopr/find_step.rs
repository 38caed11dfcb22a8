//! Implements `--tell-until`. Runs are deterministic, so a first run finds the step and a second one traces
//! up to it.

use anyhow::Context as _;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

/// Virtual time that is traced before the step.
pub(crate) const BEFORE_MS: u64 = 10_000;

/// The virtual time in ms of the first step that contains `text`. `run` holds the run's arguments.
pub(crate) fn find(run: &[String], text: &str) -> anyhow::Result<u64> {
    let mut played = Command::new(std::env::current_exe()?)
        .arg("vopr")
        .args(run)
        .args(["--tell-from", "0"])
        .env_remove("RUST_LOG")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let found = first(&mut played, text);
    // It may have ended meanwhile.
    let _ = played.kill();
    played.wait()?;
    found?.with_context(|| format!("no step of this run contains {text:?}: `--tell-from 0` prints all steps"))
}

fn first(played: &mut Child, text: &str) -> anyhow::Result<Option<u64>> {
    let told = played.stdout.take().context("its output is piped")?;
    let mut now = 0;
    for line in BufReader::new(told).lines() {
        let line = line?;
        now = time(&line).unwrap_or(now);
        if line.contains(text) {
            return Ok(Some(now));
        }
    }
    Ok(None)
}

/// Parses a step's timestamp. The lines of its state diff have none.
fn time(line: &str) -> Option<u64> {
    let (seconds, rest) = line.get(..13)?.split_once('.')?;
    let (seconds, ms): (u64, u64) = (seconds.trim().parse().ok()?, rest.parse().ok()?);
    Some(1_000 * seconds + ms)
}

#[cfg(test)]
mod tests {
    use super::time;

    #[test]
    fn a_step_begins_with_its_time() {
        assert_eq!(time("      409.358  #1 is lost for good"), Some(409_358));
        assert_eq!(time("              +         index: 139,"), None);
        assert_eq!(time(""), None);
    }
}
