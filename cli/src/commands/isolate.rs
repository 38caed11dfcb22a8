//! `stead isolate`: isolates a node on an operator's command.

use super::shared::change::{confirm, finish, order, until_within};
use super::shared::lookup::no_such_node;
use super::shared::session::{Session, settled_state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use clap::Args;
use stead_proto::id::Name;
use stead_proto::order::Act;

/// Isolate a server that you no longer trust
///
/// Needs the caretaker or admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
The other servers close their connections to it, refuse its key, block its addresses, and take over its endpoints. It stays listed
until you remove it, and can return only with a new key. The command is refused if too few voters would be left.

Examples:
  stead isolate b --reason 'sshd was replaced'
  stead remove b && stead admit b=10.0.0.2 --out ./b-new     # after you reinstalled it")]
pub(super) struct IsolateArgs {
    /// The server
    node: Name,
    /// The reason, shown in the incident
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Return once the change is stored; do not wait until the others have isolated it
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn run(session: &Session, args: &IsolateArgs) -> Result<Exit, Failure> {
    let IsolateArgs { ref node, ref reason, yes, .. } = *args;
    session.submitter()?;
    if reason.trim().is_empty() {
        return Err(Failure::Usage(
            "give a reason for the incident, for example --reason 'sshd was replaced'".into(),
        ));
    }
    let answers = session.ask().await;
    let id = {
        let agreement = Agreement::of(&answers);
        let state = settled_state(&agreement)?;
        let member = state.member_named(node.as_str()).ok_or_else(|| no_such_node(state, node))?;
        if state.is_isolated(member.id) {
            return Err(Failure::Failed(format!(
                "{node} is isolated already; `stead cases` shows why. Nothing was changed."
            )));
        }
        member.id
    };
    let question = format!(
        "All other servers will permanently refuse {node} ({id}). It can return only with a new key."
    );
    confirm(&question, yes).await?;
    let act = Act::Isolate { node: id, reason: reason.into() };
    let mut done = order(session, act, &answers, format!("{node} is isolated")).await?;
    if !args.no_wait {
        let all = |agreement: &Agreement<'_>| {
            let others = agreement.answers.keys().filter(|other| **other != id);
            let answering = others.filter_map(|other| agreement.status_of(*other));
            agreement.quorum && answering.map(|status| &status.own).all(|own| own.isolated.contains(&id))
        };
        let what = format!("waiting until all other servers have isolated {node}");
        done.carried_out = Some(until_within(session, session.order_within(), &what, all).await);
    }
    finish(session, &done)
}
