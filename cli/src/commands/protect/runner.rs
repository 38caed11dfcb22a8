//! Runs the ordinary commands of stead as steps of `protect`, and waits for the mesh. A signal ends both.

use crate::agreement::Agreement;
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::{Interruption, Session};
use crate::exit::{Exit, Failure};
use crate::output::{HeldNotes, Outcome, note};
use crate::render::Paint;
use crate::view;
use std::time::Duration;
use stead_deploy::servers::RemoteError;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;

pub(super) const AGAIN: &str = "Run the same command again to go on.";
/// What holds a long wait up may need the operator.
const EXPLAIN_EVERY: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Runner {
    /// It is locked while a command runs.
    command: Mutex<()>,
}

impl Runner {
    /// Ends `work` at Ctrl-C or SIGTERM. A command that cleans up after a signal, as a drill does, has the time for that.
    pub(super) async fn until_interrupted<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        // Once a command has caught SIGTERM, that no longer ends the process by itself.
        let mut terminate = signal(SignalKind::terminate())
            .map_err(|error| Failure::Failed(format!("cannot wait for signals: {error}")))?;
        let mut work = Box::pin(work);
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
            ended = &mut work => return ended,
        }
        if Interruption::is_expected() {
            tokio::select! {
                biased;
                _ = self.command.lock() => {}
                _ = work => {}
            }
        }
        Err(Failure::Failed(format!("interrupted. {AGAIN}")))
    }

    /// Runs the command `name`, and shows its notes. Its result may be any.
    pub(super) async fn run<T>(
        &self,
        name: &str,
        command: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let _running = self.command.lock().await;
        Box::pin(command).await.map_err(|failure| {
            note(&failure.to_string());
            failed(name)
        })
    }

    /// The same, but its notes are shown only if it fails.
    pub(super) async fn quietly<T>(
        &self,
        name: &str,
        command: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let command = Box::pin(command);
        self.run(name, async {
            let notes = HeldNotes::begin();
            let ended = command.await;
            if ended.is_err() {
                notes.print();
            }
            ended
        })
        .await
    }

    /// The same, and it fails unless the command would exit with 0.
    pub(super) async fn expect_success<T: Outcome>(
        &self,
        name: &str,
        command: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(), Failure> {
        let command = Box::pin(command);
        self.quietly(name, async { success_of(&command.await?) }).await
    }
}

pub(super) fn success_of(outcome: &impl Outcome) -> Result<(), Failure> {
    if outcome.exit() == Exit::Ok {
        return Ok(());
    }
    Err(Failure::Failed(outcome.text(Paint::Plain).trim_end().into()))
}

pub(super) async fn wait(
    session: &Session,
    within: Duration,
    what: &str,
    is_so: impl Fn(&Agreement<'_>) -> bool,
) -> Result<(), Failure> {
    let waiting = format!("waiting until {what}");
    let (mut rest, mut advice) = (within, String::new());
    while !rest.is_zero() {
        if until_within(session, rest.min(EXPLAIN_EVERY), &waiting, &is_so).await {
            return Ok(());
        }
        rest = rest.saturating_sub(EXPLAIN_EVERY);
        let mut mesh = view::mesh(&Agreement::of(&session.ask().await));
        mesh.advice.retain(|line| {
            mesh.findings.iter().all(|it| !it.is_of_unfinished_protect() || it.line() != *line)
        });
        let latest = mesh.advice.join("\n- ");
        if latest != advice && !latest.is_empty() && !rest.is_zero() {
            crate::output::note(&format!("Still {waiting}. `stead status` says:\n- {latest}"));
        }
        advice = latest;
    }
    if advice.is_empty() {
        return Err(Failure::Failed(format!("gave up {waiting}: see `stead status --all`. {AGAIN}")));
    }
    Err(Failure::Failed(format!("gave up {waiting}:\n- {advice}\nCorrect that. {AGAIN}")))
}

fn failed(name: &str) -> Failure {
    Failure::Failed(format!("`stead {name}` did not succeed. Correct what it says above. {AGAIN}"))
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn failed_on_server(error: RemoteError) -> Failure {
    Failure::Failed(format!("{error}\n{AGAIN}"))
}
