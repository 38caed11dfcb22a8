//! Runs the ordinary commands of stead for `protect`, and waits for the mesh. Ctrl-C ends both.

use crate::agreement::Agreement;
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::Session;
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::{progress, view};
use std::process::Stdio;
use std::time::Duration;
use stead_deploy::servers::ssh::quoted;
use tokio::process::Command;
use tokio::sync::Mutex;

pub(super) const AGAIN: &str = "Run the same command again to go on.";

pub(super) struct Runner {
    /// They tell each command the mesh and the ssh command.
    variables: [(&'static str, String); 2],
    /// It is locked while a command runs.
    command: Mutex<()>,
}

impl Runner {
    pub(super) fn new(variables: [(&'static str, String); 2]) -> Self {
        Self { variables, command: Mutex::new(()) }
    }

    /// Ends `work` at Ctrl-C. A command that runs gets the signal too, and has the time to clean up.
    pub(super) async fn until_ctrl_c<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => {}
            ended = &mut work => return ended,
        }
        tokio::select! {
            biased;
            _ = self.command.lock() => {}
            _ = work => {}
        }
        Err(Failure::Failed(format!("interrupted. {AGAIN}")))
    }

    /// Runs a command. Its output is no part of this command's result.
    pub(super) async fn stead(&self, words: &[&str], also_fine: &[Exit]) -> Result<Exit, Failure> {
        let is_plain = |word: &str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./@=:".contains(c));
        let line = Vec::from_iter(
            words.iter().map(|word| if is_plain(word) { (*word).into() } else { quoted(word) }),
        )
        .join(" ");
        let _running = self.command.lock().await;
        note(&format!("$ stead {line}"));
        let running = async {
            let mut command = Command::new(std::env::current_exe()?);
            command.args(words).envs(self.variables.clone()).stdin(Stdio::null()).output().await
        };
        let ended = progress::during("running", running).await;
        let output = ended.map_err(|error| Failure::Failed(format!("cannot run stead: {error}")))?;
        let exit =
            [Exit::Ok].iter().chain(also_fine).find(|exit| Some(exit.code().into()) == output.status.code());
        // The others advise the operator to do what the next steps do.
        let is_shown = exit.is_none() || matches!(words.first(), Some(&("drill" | "away")));
        let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        said.lines()
            .filter(|line| is_shown || (line.starts_with("warning:") && !line.contains("health check")))
            .for_each(note);
        exit.copied().ok_or_else(|| {
            Failure::Failed(format!("`stead {line}` did not succeed. Correct what it says above. {AGAIN}"))
        })
    }
}

pub(super) async fn wait(
    session: &Session,
    within: Duration,
    what: &str,
    is_so: impl Fn(&Agreement<'_>) -> bool,
) -> Result<(), Failure> {
    let waiting = format!("waiting until {what}");
    if until_within(session, within, &waiting, |mesh| mesh.state().is_some() && is_so(mesh)).await {
        return Ok(());
    }
    let advice = view::mesh(&Agreement::of(&session.ask().await)).advice.join("\n- ");
    Err(Failure::Failed(format!("gave up {waiting}:\n- {advice}\nCorrect that. {AGAIN}")))
}
