//! `stead move`.

use super::shared::change::{finish, order, until};
use super::shared::lookup::{no_such_endpoint, no_such_node};
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::features::pages::view::describe;
use crate::output::note;
use crate::view;
use clap::Args;
use stead_proto::id::Name;
use stead_proto::order::Act;

/// Move an endpoint to a server
///
/// Needs the caretaker or admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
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
}

pub(super) async fn run(session: &Session, args: &MoveArgs) -> Result<Exit, Failure> {
    let MoveArgs { endpoint, to, .. } = args;
    session.submitter()?;
    let answers = session.ask().await;
    let target = {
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
        member.id
    };
    let act = Act::Move { endpoint: endpoint.clone(), to: target };
    let mut done = order(session, act, &answers, format!("{endpoint} is moved to {to}")).await?;
    if !args.no_wait {
        let serves = |agreement: &Agreement<'_>| {
            let holding = agreement.holding(endpoint);
            holding.agreed && holding.serving == [target].into()
        };
        done.carried_out =
            Some(until(session, &format!("waiting until {to} serves {endpoint}"), serves).await);
    }
    finish(session, &done)
}
