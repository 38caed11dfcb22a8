//! `stead drain` and `stead undrain`.

use super::shared::change::{finish, holds_nothing, order, until};
use super::shared::lookup::no_such_node;
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::Done;
use clap::Args;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;

/// Move all endpoints off a server, for maintenance
///
/// Needs the caretaker or admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Examples:
  stead drain b && ssh b reboot
  stead undrain b     # afterwards")]
pub(super) struct DrainArgs {
    /// The server
    node: Name,
    /// Return once the change is stored; do not wait until all endpoints have moved
    #[arg(long)]
    no_wait: bool,
}

/// Allow a drained server to serve endpoints again
///
/// Needs the caretaker or admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Examples:
  stead undrain b
  stead undrain b --json")]
pub(super) struct UndrainArgs {
    /// The server
    node: Name,
}

pub(super) async fn drain(session: &Session, args: &DrainArgs) -> Result<Exit, Failure> {
    let node = &args.node;
    let (mut done, id) = set_standing(session, node, true).await?;
    if !args.no_wait {
        let free = |agreement: &Agreement<'_>| holds_nothing(agreement, id);
        done.carried_out = Some(until(session, &format!("waiting until {node} serves nothing"), free).await);
    }
    finish(session, &done)
}

pub(super) async fn undrain(session: &Session, args: &UndrainArgs) -> Result<Exit, Failure> {
    let node = &args.node;
    let (done, _) = set_standing(session, node, false).await?;
    finish(session, &done)
}

async fn set_standing(session: &Session, node: &Name, drained: bool) -> Result<(Done, NodeId), Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let (state, _) = state(&Agreement::of(&answers))?;
    let id = state.member_named(node.as_str()).ok_or_else(|| no_such_node(state, node))?.id;
    let text =
        if drained { format!("{node} is drained") } else { format!("{node} may serve endpoints again") };
    let done = order(session, Act::Drain { node: id, drained }, &answers, text).await?;
    Ok((done, id))
}
