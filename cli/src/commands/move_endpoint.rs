//! `stead move`.

use super::shared::change::{finish, order};
use super::shared::lookup::{no_such_endpoint, no_such_node};
use super::shared::moves::{Move, Outcome};
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::features::pages::view::describe;
use crate::output::note;
use crate::view;
use clap::Args;
use stead_proto::features::files::handover::CALL_OFF_SINCE;
use stead_proto::id::Name;
use stead_proto::order::Act;

/// Move an endpoint to a server
///
/// Needs the caretaker or admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
If the last changes of the site's files, SQLite or Redis do not arrive, the move is called off, and the command fails.

Examples:
  stead move www --to b
  stead move www --to b --no-wait     # do not wait until b serves it")]
pub(super) struct MoveArgs {
    /// The endpoint
    endpoint: Name,
    /// The server that takes it over
    #[arg(long, value_name = "NODE")]
    to: Name,
    /// Return once the change is stored; do not wait until the server serves the endpoint
    #[arg(long)]
    no_wait: bool,
    /// Move it even if the last changes do not arrive; the old server keeps them
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(session: &Session, args: &MoveArgs) -> Result<Exit, Failure> {
    let MoveArgs { endpoint, to, .. } = args;
    session.submitter()?;
    let answers = session.ask().await;
    let (target, can_call_off) = {
        let agreement = Agreement::of(&answers);
        let (state, _) = state(&agreement)?;
        let spec = state.site.endpoints.get(endpoint).ok_or_else(|| no_such_endpoint(state, endpoint))?;
        let member = state.member_named(to.as_str()).ok_or_else(|| no_such_node(state, to))?;
        let mut unfit = view::unfit(&agreement, member, spec);
        match agreement.report_of(member.id).and_then(|(_, report)| report.pages.get(endpoint)?.obstacle()) {
            Some((page, problem)) if problem.is_failure() && page.look.is_some() => {
                unfit.push(format!("reports that {}", describe(page, problem)));
            }
            // The operator may have put a new release there first.
            Some((page, problem)) => note(&format!(
                "stead: on {to}, {}. Its pages now count as the site's.",
                describe(page, problem)
            )),
            None => {}
        }
        if !unfit.is_empty() {
            return Err(Failure::Failed(format!(
                "{to} cannot serve {endpoint} now: it {}. Nothing was changed.",
                unfit.join("; it ")
            )));
        }
        (member.id, state.version >= CALL_OFF_SINCE)
    };
    let planned = Move { endpoint: endpoint.clone(), to: target };
    if !args.force {
        planned.check(session).await?;
    }
    let act = if args.force && can_call_off {
        Act::ForceMove { endpoint: endpoint.clone(), to: target }
    } else {
        planned.act()
    };
    let mut done = order(session, act, &answers, format!("{endpoint} is moved to {to}")).await?;
    if !args.no_wait {
        let outcome = planned.wait(session, done.index).await;
        match &outcome {
            Some(Outcome::CalledOff(why)) => return Err(planned.called_off(why)),
            Some(Outcome::CutShort) if !args.force => return Err(planned.cut_short()),
            Some(Outcome::CutShort | Outcome::Moved) | None => done.carried_out = Some(outcome.is_some()),
        }
    }
    finish(session, &done)
}
