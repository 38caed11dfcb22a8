//! Confirms, signs and submits an operator command, and waits for its effect.

use super::session::Session;
use crate::agreement::{Agreement, Answers};
use crate::exit::{Exit, Failure};
use crate::json::Done;
use crate::progress;
use crate::submit::{Committed, SubmitError};
use crate::words::now_unix_ms;
use std::io::{IsTerminal, Write};
use std::time::Duration;
use stead_proto::command::Outcome;
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use tokio::time::{Instant, sleep, timeout};

/// Each look costs every server its whole status. So the longer a wait lasts, the rarer the looks.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const LOOKS_PER_WAIT: u32 = 30;

/// Prompts on a terminal; without one, requires `--yes`.
pub(crate) async fn confirm(question: &str, yes: bool) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::Usage(format!("{question} There is no terminal to confirm this: add --yes")));
    }
    match agrees(format!("{question}\nContinue?")).await {
        true => Ok(()),
        false => Err(Failure::Failed("nothing was changed".into())),
    }
}

/// Asks on the terminal. The default is no.
pub(crate) async fn agrees(question: String) -> bool {
    let answer = tokio::task::spawn_blocking(move || {
        let mut line = String::new();
        let asked = std::io::stderr()
            .write_all(
                format!("{} [y/N] ", crate::output::printable(&question, crate::render::Paint::Plain))
                    .as_bytes(),
            )
            .and_then(|()| std::io::stdin().read_line(&mut line));
        asked.map(|_| line)
    });
    matches!(answer.await, Ok(Ok(line)) if matches!(line.trim(), "y" | "Y" | "yes"))
}

/// Whether a node serves nothing, according to both its own status and the voters' promises.
pub(crate) fn holds_nothing(agreement: &Agreement<'_>, node: NodeId) -> bool {
    let endpoints = agreement.state().into_iter().flat_map(|state| state.site.endpoints.keys());
    endpoints
        .map(|name| agreement.holding(name))
        .all(|holding| holding.holder != Some(node) && !holding.serving.contains(&node))
}

/// Whether the answers prove that a node holds nothing. A silent node may only be busy, so this relies on the voters' promises, which
/// expire if it is dead. In two-voter mode it may hold an endpoint without any promise.
pub(crate) fn is_free(agreement: &Agreement<'_>, node: NodeId) -> bool {
    let alone = agreement.state().is_some_and(|state| state.config.may_hold_alone(node));
    let may_hold_unseen = alone && agreement.status_of(node).is_none();
    agreement.quorum && !may_hold_unseen && holds_nothing(agreement, node)
}

/// Submits an operator command. `text` describes the result to the operator.
pub(crate) async fn order(
    session: &Session,
    act: Act,
    answers: &Answers,
    text: String,
) -> Result<Done, Failure> {
    let committed = submit(session, act.clone(), answers).await.map_err(failure)?;
    Ok(done(&act, text, committed))
}

/// A committed command and its latency.
pub(crate) struct Timed {
    committed: Committed,
    took: Duration,
}

pub(crate) async fn submit(session: &Session, act: Act, answers: &Answers) -> Result<Timed, SubmitError> {
    let submitter = session.submitter().map_err(|failure| SubmitError::Unavailable(failure.to_string()))?;
    let begun = Instant::now();
    let submitted = submitter.submit(act, answers, now_unix_ms(), session.order_within());
    let committed = progress::during("waiting until the mesh has stored the change", submitted).await?;
    session.mark_changed();
    Ok(Timed { committed, took: begun.elapsed() })
}

pub(crate) fn done(act: &Act, text: String, Timed { committed, took }: Timed) -> Done {
    Done {
        act: act.as_str().into(),
        text,
        index: committed.index,
        site_version: committed.outcome.and_then(|outcome| match outcome {
            Outcome::Site(version) => Some(version),
            Outcome::Done | Outcome::Refused(_) => None,
        }),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        carried_out: None,
    }
}

pub(crate) fn failure(error: SubmitError) -> Failure {
    match error {
        SubmitError::Unknown(_) => Failure::Unknown(error.to_string()),
        SubmitError::Size(_) => Failure::Usage(error.to_string()),
        SubmitError::Refused(_) | SubmitError::Unavailable(_) | SubmitError::TooNew { .. } => {
            Failure::Failed(error.to_string())
        }
    }
}

pub(crate) fn finish(session: &Session, done: &Done) -> Result<Exit, Failure> {
    session.output.finish(done)
}

/// [`until_within`] with the timeout for changes.
pub(crate) async fn until(session: &Session, what: &str, is_so: impl Fn(&Agreement<'_>) -> bool) -> bool {
    until_within(session, session.order_within(), what, is_so).await
}

/// Polls all nodes until the condition holds. Returns `false` on timeout. A round without answers proves nothing, so it does not count.
pub(crate) async fn until_within(
    session: &Session,
    within: Duration,
    what: &str,
    is_so: impl Fn(&Agreement<'_>) -> bool,
) -> bool {
    ask_until(session, within, what, is_so).await.is_some()
}

/// Like [`until_within`], but returns the answers for which the condition holds.
pub(crate) async fn ask_until(
    session: &Session,
    within: Duration,
    what: &str,
    is_so: impl Fn(&Agreement<'_>) -> bool,
) -> Option<Answers> {
    let begun = Instant::now();
    let asking = async {
        loop {
            let answers = session.ask_again().await;
            let agreement = Agreement::of(&answers);
            if agreement.state().is_some() && is_so(&agreement) {
                return answers;
            }
            sleep((begun.elapsed() / LOOKS_PER_WAIT).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    };
    timeout(within, progress::during(what, asking)).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::MeshAccess;
    use crate::commands::shared::session::Global;
    use crate::output::{Color, Output};

    #[tokio::test]
    async fn silence_does_not_show_that_a_server_holds_nothing() {
        let global = Global { json: true, context: None, color: Color::Never, timeout: None };
        let session = Session::with(MeshAccess::Socket("/nonexistent".into()), Output::json(), &global);
        let is_idle = |agreement: &Agreement<'_>| holds_nothing(agreement, NodeId(1));
        assert!(!until_within(&session, Duration::from_millis(200), "waiting", is_idle).await);
    }

    #[test]
    fn a_silent_server_that_may_hold_alone_is_not_free() {
        let silent = NodeId(3);
        let mut answers = crate::sample::silent(&[3]);
        assert!(is_free(&Agreement::of(&answers), silent));
        for status in answers.values_mut().filter_map(|heard| heard.answer.as_mut().ok()) {
            status.state.config.pair = Some(silent);
        }
        assert!(!is_free(&Agreement::of(&answers), silent));
    }
}
