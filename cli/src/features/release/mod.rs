//! The site's release on each server.

pub(crate) mod command;
pub(crate) mod findings;
#[cfg(target_os = "linux")]
pub(crate) mod install;
mod json;
pub(crate) mod kept;
mod newer;
pub(crate) mod page_comparison;
pub(crate) mod rehearsals;
#[cfg(target_os = "linux")]
pub(crate) mod run_rehearsal;
pub(crate) mod section;
pub(crate) mod settling;
mod text;
mod view;
mod waiting;

use crate::agreement::{Agreement, Answers};
use crate::ask::ask_each;
use crate::commands::shared::session::Session;
use crate::progress;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use stead_proto::admin::{Answer, Request};
use stead_proto::features::release::Comparison;
use stead_proto::id::NodeId;
use stead_proto::state::State;

/// An agent answers within 30 s or not at all.
const ANSWER_WITHIN: Duration = Duration::from_secs(25);
/// The first scan of a large release takes longer than that.
const COMPARE_WITHIN: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);

/// Empty if the site has no release.
async fn compare_with_holder(session: &Session) -> BTreeMap<NodeId, Comparison> {
    let answers = session.ask().await;
    let state = Agreement::of(&answers).state();
    match state.and_then(|state| Some((state, state.release_reference()?))) {
        Some((state, holder)) => compare(session, &answers, state, holder).await,
        None => BTreeMap::new(),
    }
}

/// Has each server that answers scan its release anew, and compare it with that of `other`.
async fn compare(
    session: &Session,
    answers: &Answers,
    state: &State,
    other: NodeId,
) -> BTreeMap<NodeId, Comparison> {
    let answering = answers.iter().filter(|(_, heard)| heard.answer.is_ok() && heard.via.is_none());
    let servers = Vec::from_iter(answering.map(|(node, _)| *node).filter(|node| state.has_release(*node)));
    let ask = async {
        let (mut all, begun) = (BTreeMap::new(), Instant::now());
        loop {
            let waiting = Vec::from_iter(servers.iter().copied().filter(|node| !all.contains_key(node)));
            for (node, answer) in
                ask_each(&session.access, answers, waiting, &Request::Release(other), ANSWER_WITHIN).await
            {
                if let Answer::Release(comparison) = answer {
                    all.insert(node, *comparison);
                }
            }
            if all.len() == servers.len() || begun.elapsed() >= COMPARE_WITHIN {
                return all;
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    progress::during("comparing the releases of the servers", ask).await
}
