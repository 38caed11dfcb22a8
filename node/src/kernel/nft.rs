//! The program nft, run once per transaction, with a deadline.
//!
//! **Invariant.** No call lasts longer than [`DEADLINE`]; a child that does not end is killed and collected.

use std::{
    io::{Read as _, Write as _},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

/// A ruleset with tens of thousands of elements takes just over a second.
const DEADLINE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(1);
/// Callers compare errors with this text, to report a missing nft only once.
pub(crate) const MISSING: &str = "the program nft cannot be started: install the package nftables";

/// A table name that is stable across restarts and unique per agent on this host.
pub(crate) fn table_name(purpose: &str, instance: &str) -> String {
    let name: String = instance.chars().filter(char::is_ascii_alphanumeric).collect();
    format!("stead_{purpose}_{}", name.to_lowercase())
}

/// Runs a script as one transaction.
pub(crate) fn run(script: &str) -> Result<(), String> {
    call(&["-f", "-"], script).map(drop)
}

/// Checks a script without applying it.
pub(crate) fn check(script: &str) -> Result<(), String> {
    call(&["-c", "-f", "-"], script).map(drop)
}

/// Runs a listing command and returns its output.
pub(crate) fn list(arguments: &[&str]) -> Result<String, String> {
    call(arguments, "")
}

fn call(arguments: &[&str], script: &str) -> Result<String, String> {
    let mut child = Command::new("nft")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| {
            tracing::debug!(%error, "nft cannot be started");
            MISSING
        })?;
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    thread::scope(|scope| {
        // Killing the child closes the other ends, so that none of these can outlast the deadline.
        scope.spawn(|| stdin.map(|mut stdin| stdin.write_all(script.as_bytes())));
        let output = scope.spawn(|| text(stdout));
        let errors = scope.spawn(|| text(stderr));
        let ended = wait(&mut child);
        let output = output.join().unwrap_or_default();
        let errors = errors.join().unwrap_or_default();
        match ended {
            Ok(true) => Ok(output),
            Ok(false) => Err(errors
                .lines()
                .next()
                .unwrap_or("nft failed without an error message")
                .chars()
                .take(200)
                .collect()),
            Err(why) => Err(why),
        }
    })
}

fn text(pipe: Option<impl std::io::Read>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        // Keep the partial output after a read error.
        let _ = pipe.by_ref().take(1 << 20).read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn wait(child: &mut Child) -> Result<bool, String> {
    let end = Instant::now() + DEADLINE;
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Ok(status.success()),
            Ok(None) if Instant::now() < end => thread::sleep(POLL),
            Ok(None) => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(format!("no answer within {DEADLINE:?}; the kernel keeps its last rules"));
            }
            Err(error) => return Err(error.to_string()),
        }
    }
}
