//! Waits for a sync that was ordered, and shows its progress.

use super::json::Releases;
use super::{compare, view};
use crate::agreement::{Agreement, Answers};
use crate::commands::shared::session::{Interruption, Session, settled_state};
use crate::exit::Failure;
use crate::progress;
use std::cell::RefCell;
use std::time::{Duration, Instant};
use stead_proto::features::release::{Progress, SyncRecord};
use stead_proto::id::NodeId;

const ASK_EVERY: Duration = Duration::from_millis(500);
/// Without a majority, a sync does not advance.
const MAJORITY_WITHIN: Duration = Duration::from_secs(120);

/// Waits for the sync with this log index, and returns how the servers differ afterwards.
pub(super) async fn finish(session: &Session, from: NodeId, index: Option<u64>) -> Result<Releases, Failure> {
    let mut interruption = Interruption::catch_signals(session)?;
    let ended = interruption.unless_received(Box::pin(wait_and_compare(session, from, index))).await;
    ended.unwrap_or_else(|| Err(goes_on("interrupted")))
}

async fn wait_and_compare(session: &Session, from: NodeId, index: Option<u64>) -> Result<Releases, Failure> {
    let step = RefCell::new(String::from("waiting for the servers"));
    let (answers, sync) =
        progress::during_steps(|| step.borrow().clone(), follow(session, index, &step)).await?;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    Ok(view::releases(state, from, &compare(session, &answers, state, from).await, &sync.endings))
}

async fn follow(
    session: &Session,
    index: Option<u64>,
    step: &RefCell<String>,
) -> Result<(Answers, SyncRecord), Failure> {
    // Without an answer to the order, it was found in the state.
    let last =
        async || Agreement::of(&session.ask().await).state()?.releases.sync.as_ref().map(|sync| sync.index);
    let index = if index.is_some() { index } else { last().await };
    let (index, mut heard) = (index.ok_or_else(|| goes_on("the order is stored"))?, Instant::now());
    while heard.elapsed() < MAJORITY_WITHIN {
        let answers = session.ask_again().await;
        let agreement = Agreement::of(&answers);
        if let Some(state) = agreement.state().filter(|state| agreement.quorum && state.applied >= index) {
            let sync = state.releases.sync.clone().filter(|sync| sync.index == index);
            let sync = sync.ok_or_else(|| {
                Failure::Failed("another sync, or a change of [release], has ended this one".into())
            })?;
            let Some(node) = sync.turn else { return Ok((answers, sync)) };
            let progress =
                agreement.recent_report_of(node).and_then(|report| report.release()?.progress(index));
            step.replace(format!("{} {}", state.name_of(node), doing(progress)));
            heard = Instant::now();
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
    Err(goes_on("no majority answers"))
}

fn doing(progress: Option<&Progress>) -> String {
    match progress {
        Some(Progress::Storing) => "stores its release".into(),
        Some(Progress::Fetching(percent)) => format!("fetches the release, {percent} %"),
        Some(Progress::Installing) => "installs the release".into(),
        Some(Progress::Testing) => "tests its services and pages".into(),
        Some(Progress::Undoing) => "goes back to its earlier release".into(),
        Some(Progress::Ended(_)) | None => "has the turn".into(),
    }
}

fn goes_on(why: &str) -> Failure {
    Failure::Unknown(format!(
        "{why}; the servers go on with the sync. `stead sync --dry-run` shows how they differ"
    ))
}
