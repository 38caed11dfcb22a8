//! Waits for what the servers do by themselves after a deployment: it follows, and is rehearsed.

use super::{compare_with_holder, rehearsals};
use crate::agreement::Agreement;
use crate::commands::shared::session::Session;
use crate::progress;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use stead_proto::features::release::Comparison;
use stead_proto::features::release::rehearsal::Verdict;
use stead_proto::id::NodeId;

const SETTLES_WITHIN: Duration = Duration::from_secs(600);
/// For the next step to begin.
const PAUSE_MAX: Duration = Duration::from_secs(90);
/// For a server to report a change that its comparison has just found.
const REPORTED_WITHIN: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Each with words for the operator.
#[derive(Clone, Copy)]
enum Step {
    Running(&'static str),
    Expected(&'static str),
}

/// Returns how each server differs from the holder afterwards.
pub(crate) async fn compare_when_settled(session: &Session) -> BTreeMap<NodeId, Comparison> {
    // The servers notice a deployment of a moment ago only by this.
    let (first, what) = (compare_with_holder(session).await, Cell::new(None));
    let waiting = async {
        let (begun, mut worked_at) = (Instant::now(), Instant::now());
        let mut differs = first.values().any(|comparison| comparison.count > 0);
        while begun.elapsed() < SETTLES_WITHIN && worked_at.elapsed() < PAUSE_MAX {
            let answers = session.ask_again().await;
            let is_unreported = differs && begun.elapsed() < REPORTED_WITHIN;
            let Some(step) = next_step(&Agreement::of(&answers), is_unreported) else { break };
            let (Step::Running(words) | Step::Expected(words)) = step;
            if matches!(step, Step::Running(_)) {
                (worked_at, differs) = (Instant::now(), false);
            }
            what.set(Some(words));
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    progress::during_steps(|| what.get().unwrap_or_default().into(), waiting).await;
    if what.get().is_none() { first } else { compare_with_holder(session).await }
}

/// `is_unreported` tells of a difference that may be too new for the reports.
fn next_step(agreement: &Agreement<'_>, is_unreported: bool) -> Option<Step> {
    let state = agreement.state()?;
    let reports = Vec::from_iter(state.trusted().filter_map(|node| agreement.recent_report_of(node)));
    let is_about_to_follow = reports.iter().any(|report| {
        report.release_wish().is_some()
            || report.release_change().is_some_and(|change| change.waits.is_none())
    });
    if state.site.follows() && state.is_syncing() {
        return Some(Step::Running("waiting until the other servers have the new release"));
    }
    if state.site.follows() && (is_about_to_follow || is_unreported) {
        return Some(Step::Expected("waiting until the deployment follows"));
    }
    let standbys = rehearsals::of(agreement);
    let mut due = standbys.iter().filter(|standby| standby.verdict == Verdict::Due && !standby.is_put_off);
    if due.clone().any(|standby| standby.is_running) {
        return Some(Step::Running("waiting until the standby has rehearsed"));
    }
    due.any(|standby| standby.obstacle.is_none())
        .then_some(Step::Expected("waiting until the standby rehearses"))
}
