//! Types a command into a terminal, and answers its questions.

use crate::machine::{SCRIPT_SECONDS_MAX, Shell};
use anyhow::{Context as _, ensure};
use std::io::{Read as _, Write as _, stdout};
use std::process::Stdio;
use std::time::Instant;

/// How each question of stead ends.
const QUESTION: &[u8] = b"[y/N] ";

/// How `stead protect` ends its question for a recipient.
const WHOM_TO_NOTIFY: &[u8] = b"or nothing for nobody.\n";
/// And that for a place outside the mesh.
const WHERE_TO_BACK_UP: &[u8] = b"or nothing for nowhere.\n";
/// And its offer of a floating IP, if the host is at a provider that it knows.
const WHICH_FLOATING_IP: &[u8] = b"or nothing for none.\n";
/// The laptop's receiver of notifications.
pub(crate) const WEBHOOK: &str = "http://10.90.1.2:8000/phone";

/// What the operator saw.
#[derive(Debug)]
pub(crate) struct Screen {
    pub(crate) text: String,
    /// `None` after a signal.
    pub(crate) exit_code: Option<i32>,
}

/// Runs `line` in a new terminal, and shows its screen meanwhile.
pub(crate) fn enter(shell: &Shell, line: &str) -> anyhow::Result<Screen> {
    println!("$ {line}");
    let begun = Instant::now();
    let mut script = shell.bounded("script");
    script.args(["--quiet", "--flush", "--return", "--command", line, "/dev/null"]);
    let mut terminal = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut keyboard = terminal.stdin.take().context("its input is piped")?;
    let mut screen = terminal.stdout.take().context("its output is piped")?;
    let (mut text, mut chunk) = (Vec::new(), [0; 4_096]);
    loop {
        let length = screen.read(&mut chunk)?;
        let Some(new) = chunk.get(..length).filter(|new| !new.is_empty()) else { break };
        stdout().write_all(new).and_then(|()| stdout().flush())?;
        text.extend(new.iter().filter(|byte| **byte != b'\r'));
        if text.ends_with(QUESTION) {
            keyboard.write_all(b"y\n")?;
        } else if text.ends_with(WHOM_TO_NOTIFY) {
            writeln!(keyboard, "{WEBHOOK}")?;
        } else if text.ends_with(WHERE_TO_BACK_UP) || text.ends_with(WHICH_FLOATING_IP) {
            writeln!(keyboard)?;
        }
    }
    let exit_code = terminal.wait()?.code();
    ensure!(
        begun.elapsed().as_secs() < SCRIPT_SECONDS_MAX,
        "`{line}` was ended after {SCRIPT_SECONDS_MAX} s"
    );
    Ok(Screen { text: String::from_utf8_lossy(&text).into_owned(), exit_code })
}
