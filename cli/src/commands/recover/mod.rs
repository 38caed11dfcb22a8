//! `stead recover`: restores a mesh that has lost its majority.
//!
//! **Invariant.** Nothing is signed before the operator has seen what is lost and what to switch off. The
//! command goes only to the recovery node, which informs the other nodes after applying it.

mod output;
mod proposal;

use super::shared::change::{confirm, failure, until_within};
use super::shared::session::Session;
use crate::agreement::{Agreement, Answers};
use crate::ask::{Link, roster};
use crate::exit::{Exit, Failure};
use crate::words::now_unix_ms;
use clap::Args;
use output::Recovery;
use proposal::Proposal;
use std::time::Duration;
use stead_proto::admin::{Answer, Request};
use stead_proto::id::NodeId;
use stead_proto::order::{Act, Order};
use stead_proto::recovery::LogSummary;
use stead_proto::sign::Signed;

/// How long a surviving node may take to read its log.
const READ_LOG_WITHIN: Duration = Duration::from_secs(5);
/// Timeout until the site is served again. The longest lease must expire first.
const SERVED_WITHIN: Duration = Duration::from_secs(20);

/// Restore the mesh after most voters are lost permanently
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Use this only if more than half of the voters are lost permanently, for example deleted. The remaining servers then cannot agree on
anything, and the site is not served. If enough voters can still come back, start them instead: then no data is lost.

It first shows what data each remaining server has, which servers are given up (all that do not answer), and what could be lost, and
asks for confirmation. The server with the newest data continues, and the others copy from it. The mesh refuses the servers that were given up. Switch
them off permanently first: if several of them come back and cannot reach the others, they may serve the site a second time.

Examples:
  stead recover --check        # change nothing
  stead recover
  stead recover --yes --json")]
pub(super) struct RecoverArgs {
    /// Show what is left and what would be lost, and change nothing
    #[arg(long, visible_alias = "dry-run", conflicts_with = "yes")]
    check: bool,
    /// Do not ask for confirmation: the lost servers are switched off permanently
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(session: &Session, args: &RecoverArgs) -> Result<Exit, Failure> {
    let RecoverArgs { check, yes } = *args;
    let answers = session.ask().await;
    proposal::check_is_needed(&answers)?;
    let Proposal { recovery, shown } =
        proposal::proposal(&answers, &log_summaries(session, &answers).await?)?;
    if check {
        print(session, &shown)?;
        return Ok(Exit::Degraded);
    }
    let submitter = session.submitter()?;
    let recovery_node = recovery.heir;
    crate::output::note(&output::render(&shown, crate::render::Paint::Plain));
    confirm(
        &format!("The mesh will continue with the data of {}, without the lost servers.", shown.heir),
        yes,
    )
    .await?;
    let signed =
        submitter.sign(Act::Recover(Box::new(recovery)), &answers, now_unix_ms()).map_err(failure)?;
    send_recovery(session, recovery_node, &signed, &answers).await?;
    let is_done = |agreement: &Agreement<'_>| {
        let latest = agreement.state().and_then(|state| state.recoveries.last());
        agreement.quorum
            && agreement.leader.is_some()
            && latest.is_some_and(|recovered| recovered.order == signed)
    };
    let what = format!("waiting until the mesh works again on {}", shown.heir);
    if !until_within(session, session.settle_within(), &what, is_done).await {
        return Err(Failure::Unknown(format!(
            "the recovery command was sent to {}, but the mesh does not work yet. If that agent has not \
             restarted, start it, then check `stead status`. If the lost servers come back first, make \
             any other change to cancel the recovery: otherwise it could still stop their agents",
            shown.heir
        )));
    }
    session.mark_changed();
    let served = until_within(session, SERVED_WITHIN, "waiting until the site is served", is_served).await;
    if let Some(state) = Agreement::of(&session.ask_again().await).state() {
        session.update_context(state, None);
    }
    print(session, &Recovery { done: true, served: Some(served), ..shown })?;
    Ok(if served { Exit::Ok } else { Exit::Degraded })
}

fn print(session: &Session, recovery: &Recovery) -> Result<(), Failure> {
    session.output.document(recovery, |recovery| output::render(recovery, session.output.paint))
}

fn is_served(agreement: &Agreement<'_>) -> bool {
    let endpoints = agreement.state().into_iter().flat_map(|state| state.site.endpoints.keys());
    endpoints.map(|name| agreement.holding(name)).all(|holding| !holding.serving.is_empty())
}

/// Fetches the log summary of every node that answers. Fails if one is missing, because that node may have
/// the newest entries.
async fn log_summaries(session: &Session, answers: &Answers) -> Result<Vec<LogSummary>, Failure> {
    let mut all = Vec::new();
    for (node, heard) in answers.iter().filter(|(_, heard)| heard.answer.is_ok()) {
        match ask(session, *node, &Request::Remains, answers).await {
            Ok(Answer::Remains(remains)) if remains.node == *node => all.push(remains),
            Ok(_) => {
                return Err(Failure::Failed(format!(
                    "{} does not report its log. Run this command where it reaches every remaining server directly, with the \
                     same release of stead on all",
                    heard.name
                )));
            }
            Err(why) => return Err(Failure::Failed(format!("cannot read the log of {}: {why}", heard.name))),
        }
    }
    Ok(all)
}

async fn send_recovery(
    session: &Session,
    recovery_node: NodeId,
    signed: &Signed<Order>,
    answers: &Answers,
) -> Result<(), Failure> {
    match ask(session, recovery_node, &Request::Recover(signed.clone()), answers).await {
        Ok(Answer::Refused(refusal)) => Err(Failure::Failed(format!("refused: {refusal}"))),
        Ok(Answer::Unavailable { why, .. }) => Err(Failure::Failed(why)),
        // The agent restarts on this command, possibly before its answer arrives. The caller checks the
        // result.
        Ok(_) | Err(_) => Ok(()),
    }
}

async fn ask(
    session: &Session,
    node: NodeId,
    request: &Request,
    answers: &Answers,
) -> Result<Answer, String> {
    let link = Link::to_node(&session.access, node, &roster(answers), READ_LOG_WITHIN).await;
    let link = link.map_err(|error| error.to_string())?;
    let answer = link.ask(request, READ_LOG_WITHIN).await;
    link.close().await;
    answer.map_err(|error| error.to_string())
}
