//! The last rehearsal of each standby, and `stead rehearse`.

use crate::agreement::Agreement;
use crate::commands::shared::change::{order, until_within};
use crate::commands::shared::session::{Session, settled_state};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::Outcome;
use crate::render::Paint;
use crate::words::terminal_safe;
use clap::Args;
use serde::Serialize;
use std::time::Duration;
use stead_proto::features::release::JobFault;
use stead_proto::features::release::rehearsal::Verdict;
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use stead_proto::site::Site;

/// For an obstacle to go away.
const BEGINS_WITHIN: Duration = Duration::from_secs(60);
/// For a server to report the release that it has just compared.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);
/// The agent ends a rehearsal after three hours.
const ENDS_WITHIN: Duration = Duration::from_secs(4 * 3_600);

/// Try the site on each standby, without visitors
///
/// Needs the caretaker role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Each standby starts the site on a throwaway copy of its data, without a network, and compares the pages with the holder's. With
`rehearse = true` under [release], it does that by itself after each new release, and every week. Run this after a repair.

Exits with 1 if a rehearsal fails, and with 3 if one cannot begin. After Ctrl-C, the servers go on.

Examples:
  stead rehearse
  stead rehearse --json | jq '.standbys[] | select(.passed | not)'")]
pub(crate) struct RehearseArgs;

/// A server that rehearses, and has reported recently.
pub(crate) struct Standby {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) verdict: Verdict,
    /// Of the last rehearsal, if it has checked the jobs.
    pub(crate) job_faults: Option<Vec<JobFault>>,
    pub(crate) is_running: bool,
    /// While the holder has a release that this server lacks, it rehearses only on request.
    pub(crate) is_put_off: bool,
    /// In words that follow its name.
    pub(crate) obstacle: Option<&'static str>,
    /// The log index of the last request that it has carried out.
    answered: u64,
}

/// `rehearse`.
#[derive(Debug, Serialize)]
pub(crate) struct Rehearsals {
    standbys: Vec<Rehearsed>,
}

#[derive(Debug, Serialize)]
struct Rehearsed {
    node: String,
    /// Whether this rehearsal has ended.
    finished: bool,
    passed: bool,
    /// Why it has not passed, in words that follow the server's name.
    problem: Option<String>,
}

impl Document for Rehearsals {
    const KIND: &'static str = "rehearsals";
}

pub(crate) fn of(agreement: &Agreement<'_>) -> Vec<Standby> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let holder = state.release_reference().and_then(|holder| agreement.recent_report_of(holder));
    let standby = |node| {
        let report = agreement.recent_report_of(node)?;
        let seen = report.release().and_then(|seen| seen.rehearsal.clone()).unwrap_or_default();
        Some(Standby {
            node,
            name: state.name_of(node),
            verdict: state.rehearsal_verdict(report, holder),
            job_faults: seen.last.and_then(|last| last.job_faults),
            is_running: seen.is_running,
            is_put_off: holder
                .and_then(|holder| holder.release_change())
                .is_some_and(|change| change.waits.is_some()),
            obstacle: state.obstacle_to_rehearsal(report, holder),
            answered: seen.answered,
        })
    };
    state.trusted().filter(|node| state.rehearses(*node)).filter_map(standby).collect()
}

pub(crate) fn remedy(server: &str) -> String {
    format!(
        "See `journalctl -u stead-rehearse` on {server}, correct that, and run `stead rehearse`. If only a worker needs a network, \
         add it to `waive` under [away]. If the site cannot start without one, remove `rehearse` from [release], and run `stead drill` after each deployment."
    )
}

pub(crate) async fn run(session: &Session) -> Result<Rehearsals, Failure> {
    session.submitter()?;
    let index = match order(session, Act::Rehearse, &session.ask().await, String::new()).await?.index {
        Some(index) => index,
        // The answer was lost, and the order was found in the state.
        None => settled_state(&Agreement::of(&session.ask().await))?.releases.rehearse,
    };
    let is_stuck = |it: &Standby| !it.is_running && it.obstacle.is_some();
    let have_begun = |mesh: &Agreement<'_>| !of(mesh).iter().any(is_stuck);
    until_within(session, BEGINS_WITHIN, "waiting until the standbys can begin", have_begun).await;
    let have_ended = |mesh: &Agreement<'_>| of(mesh).iter().all(|it| it.answered >= index || is_stuck(it));
    until_within(session, session.timeout().unwrap_or(ENDS_WITHIN), "rehearsing", have_ended).await;
    // A result counts for the release that a server reports, and the report may still have the one from before a change.
    let have_verdicts =
        |mesh: &Agreement<'_>| of(mesh).iter().all(|it| it.answered < index || it.verdict != Verdict::Due);
    if !have_verdicts(&Agreement::of(&session.ask().await)) {
        super::compare_with_holder(session).await;
        until_within(session, REPORTED_WITHIN, "waiting for the result", have_verdicts).await;
    }
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let site = &settled_state(&agreement)?.site;
    let standbys = of(&agreement).into_iter().map(|standby| result(site, standby, index)).collect();
    Ok(Rehearsals { standbys })
}

/// `index` is that of the request in the log.
fn result(site: &Site, standby: Standby, index: u64) -> Rehearsed {
    let finished = standby.answered >= index;
    let faults = standby.job_faults.iter().flatten().filter(|fault| !site.does_without(fault.label()));
    let faults = Vec::from_iter(faults.map(|fault| terminal_safe(&fault.to_string())));
    let problem = match standby.verdict {
        Verdict::Passed(_) if finished && faults.is_empty() => None,
        Verdict::Passed(_) if finished => {
            Some(format!("has shown the holder's pages, but {}", faults.join(", and ")))
        }
        Verdict::Failed { why, .. } if finished => {
            Some(format!("has failed its rehearsal: {}", terminal_safe(&why)))
        }
        Verdict::Passed(_) | Verdict::Failed { .. } | Verdict::Due => {
            Some(standby.obstacle.unwrap_or("has not finished").into())
        }
    };
    Rehearsed { node: standby.name, finished, passed: problem.is_none(), problem }
}

impl Outcome for Rehearsals {
    fn text(&self, _: Paint) -> String {
        let line = |Rehearsed { node, finished, problem, .. }: &Rehearsed| match problem {
            None => {
                format!("{node} has started the site on a copy of its data, and shown the holder's pages.\n")
            }
            Some(problem) if *finished => format!("{node} {problem}.\n{}\n", remedy(node)),
            Some(problem) => format!("{node} {problem}.\n"),
        };
        if self.standbys.is_empty() {
            return "No standby answers: see `stead status`.\n".into();
        }
        self.standbys.iter().map(line).collect()
    }

    fn exit(&self) -> Exit {
        if self.standbys.iter().any(|it| it.finished && !it.passed) {
            Exit::Failed
        } else if self.standbys.is_empty() || self.standbys.iter().any(|it| !it.passed) {
            Exit::Degraded
        } else {
            Exit::Ok
        }
    }
}
