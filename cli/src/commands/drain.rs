//! `stead drain` and `stead undrain`.

use super::shared::change::{is_free, order, until};
use super::shared::lookup::no_such_node;
use super::shared::moves::move_files_off;
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::Failure;
use crate::json::Done;
use clap::Args;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;

/// Move all endpoints off a server, for maintenance
///
/// Needs the caretaker or admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
A site with files, SQLite or Redis is moved first, as by `stead move`. If that is called off, the server is not drained.

Examples:
  stead drain b && ssh b reboot
  stead undrain b     # afterwards")]
pub(super) struct DrainArgs {
    /// The server
    node: Name,
    /// Return once the change is stored; do not wait until all endpoints have moved
    #[arg(long)]
    no_wait: bool,
    /// Drain it even if the last changes of the site's files do not arrive elsewhere
    #[arg(long)]
    force: bool,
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
    pub(super) node: Name,
}

impl DrainArgs {
    /// With the default options.
    pub(super) const fn of(node: Name) -> Self {
        Self { node, no_wait: false, force: false }
    }
}

pub(super) async fn drain(session: &Session, args: &DrainArgs) -> Result<Done, Failure> {
    let node = &args.node;
    let id = find(session, node).await?;
    if !args.force {
        move_files_off(session, id).await?;
    }
    let text = format!("{node} is drained");
    let mut done =
        order(session, Act::Drain { node: id, drained: true }, &session.ask_again().await, text).await?;
    if !args.no_wait {
        let free = |agreement: &Agreement<'_>| is_free(agreement, id);
        done.carried_out = Some(until(session, &format!("waiting until {node} serves nothing"), free).await);
    }
    Ok(done)
}

pub(super) async fn undrain(session: &Session, node: &Name) -> Result<Done, Failure> {
    let act = Act::Drain { node: find(session, node).await?, drained: false };
    order(session, act, &session.ask_again().await, format!("{node} may serve endpoints again")).await
}

async fn find(session: &Session, node: &Name) -> Result<NodeId, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let (state, _) = state(&Agreement::of(&answers))?;
    Ok(state.member_named(node.as_str()).ok_or_else(|| no_such_node(state, node))?.id)
}
