//! `stead remove`: drains a node, removes its vote, and deletes it from the roster.
//!
//! **Invariant.** Nothing is submitted if the answers show that the mesh would lose its quorum. Every step is
//! idempotent, so the command can be interrupted and run again.

mod wipe;

use super::role::{check_quorum_without, wait_until_not_voting};
use super::shared::change::{confirm, finish, is_free, order, until_within};
use super::shared::lookup::no_such_node;
use super::shared::moves::move_files_off;
use super::shared::session::{Session, settled_state};
use crate::agreement::{Agreement, Answers};
use crate::exit::{Exit, Failure};
use crate::json::Done;
use crate::output::note;
use crate::render;
use clap::Args;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;
use stead_proto::roster::{Member, Role, Standing};
use stead_proto::state::State;
use wipe::Server;

/// Remove a server from the mesh permanently
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
It moves the server's endpoints away, takes its vote, and removes it. If it is interrupted, run it again. Afterwards the name is
free, and the server's key is refused permanently. --wipe also deletes the agent, its key and its data on that server by ssh, but not
the files and programs of your site.

Examples:
  stead remove b
  stead remove b --yes --json
  stead remove b --wipe=root@web2     # also works after b was removed")]
pub(super) struct RemoveArgs {
    /// The server
    node: Name,
    /// Also delete the agent, its key and its data on the server, by ssh to this destination [default: the server's name]
    #[arg(long, value_name = "DESTINATION", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    wipe: Option<String>,
    /// The ssh command
    #[arg(long, value_name = "COMMAND", env = "STEAD_SSH", default_value = "ssh")]
    ssh: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(session: &Session, args: &RemoveArgs) -> Result<Exit, Failure> {
    session.submitter()?;
    let node = &args.node;
    // First, so that nothing is changed if the server cannot be reached.
    let server = Server::reach(args).await?;
    let answers = session.ask().await;
    let (member, mut question) = {
        let agreement = Agreement::of(&answers);
        let state = settled_state(&agreement)?;
        let member = state.member_named(node.as_str());
        if let Some(server) = &server {
            server.check(state, node, member)?;
        }
        match member {
            Some(member) => {
                check_quorum_without(&agreement, state, member)?;
                (Some(member.clone()), question(state, member))
            }
            None if server.is_some() => (None, format!("{node} is no longer in the mesh.")),
            None => return Err(no_such_node(state, node)),
        }
    };
    if let Some(server) = &server {
        question = format!("{question} {}", server.question());
    }
    confirm(&question, args.yes).await?;
    let done = match &member {
        Some(member) => Some(remove_member(session, member, &answers).await?),
        None => None,
    };
    match (server, done) {
        (None, Some(done)) => finish(session, &done),
        (Some(server), done) => {
            if let Some(done) = done {
                note(render::done(&done).trim_end());
            }
            server.wipe(node, &session.output).await
        }
        (None, None) => Ok(Exit::Ok),
    }
}

pub(super) async fn remove_member(
    session: &Session,
    member: &Member,
    answers: &Answers,
) -> Result<Done, Failure> {
    let (node, id) = (&member.name, member.id);
    if member.standing == Standing::Active && member.role.serves() {
        move_files_off(session, id).await?;
        order(session, Act::Drain { node: id, drained: true }, answers, String::new()).await?;
    }
    wait_until_drained(session, node, id).await?;
    if member.role.votes() {
        order(session, Act::SetRole { node: id, role: Role::Learner }, answers, String::new()).await?;
    }
    if !wait_until_not_voting(session, node, id).await {
        return Err(Failure::Unknown(format!(
            "{node} is a learner now, but still votes; `stead status` shows why. Run the same command again to continue"
        )));
    }
    let answers = session.ask_again().await;
    let done = order(
        session,
        Act::Remove(id),
        &answers,
        format!("{node} ({id}) was removed, and its key is refused"),
    )
    .await?;
    let gone = |agreement: &Agreement<'_>| {
        agreement.state().is_some_and(|state| agreement.quorum && !state.members.contains_key(&id))
    };
    until_within(session, session.order_within(), "waiting until a majority confirms the change", gone).await;
    let answers = session.ask_again().await;
    if let Ok(state) = settled_state(&Agreement::of(&answers)) {
        session.update_context(state, None);
    }
    Ok(done)
}

fn question(state: &State, member: &Member) -> String {
    let votes = state.config.voters.contains(&member.id);
    let left = state.config.voters.len() - usize::from(votes);
    let mut text =
        format!("{} ({}, a {}) will be removed permanently", member.name, member.id, member.role.as_str());
    if votes {
        text.push_str(&format!(
            ", and {left} voter{} {}",
            if left == 1 { "" } else { "s" },
            if left == 1 { "stays" } else { "stay" }
        ));
        if left < 3 {
            text.push_str(", so the mesh cannot tolerate another failure");
        }
    }
    text.push_str(". The server can return only with a new key.");
    text
}

/// Waits until a drained node holds nothing.
async fn wait_until_drained(session: &Session, node: &Name, id: NodeId) -> Result<(), Failure> {
    let what = format!("waiting until {node} serves nothing");
    if until_within(session, session.order_within(), &what, |agreement| is_free(agreement, id)).await {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "{node} is drained, but no other server can take over what it serves; `stead why ENDPOINT` shows why. Run the same \
         command again when another server can. To continue without the site, stop the agent on {node} first"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn the_question_says_what_is_left() {
        let answers = sample::healthy();
        let agreement = Agreement::of(&answers);
        let state = agreement.state().unwrap();
        let text = question(state, &state.members[&NodeId(2)]);
        insta::assert_snapshot!(text, @"b (#2, a voter) will be removed permanently, and 2 voters stay, so the mesh cannot tolerate another failure. The server can return only with a new key.");
    }
}
