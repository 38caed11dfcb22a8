//! `stead role`: changes the role of a node, unless the remaining voters would have no quorum.

use super::shared::change::{finish, order, until_within};
use super::shared::lookup::no_such_node;
use super::shared::session::{Session, settled_state};
use crate::agreement::Agreement;
use crate::arg_values::NodeRole;
use crate::exit::{Exit, Failure};
use clap::Args;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;
use stead_proto::roster::{Member, Role};
use stead_proto::state::State;

/// Change a server's role: voter, witness or learner
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Examples:
  stead role d voter       # votes after it has been up to date for 30 s
  stead role d learner     # copies all data, may serve endpoints, has no vote")]
pub(super) struct RoleArgs {
    /// The server
    node: Name,
    /// Its new role
    #[arg(value_enum)]
    role: NodeRole,
    /// Return once the change is stored; do not wait until it has lost its vote
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn run(session: &Session, args: &RoleArgs) -> Result<Exit, Failure> {
    let (node, role) = (&args.node, Role::from(args.role));
    session.submitter()?;
    let answers = session.ask().await;
    let (id, votes, promote_after_ms) = {
        let agreement = Agreement::of(&answers);
        let state = settled_state(&agreement)?;
        let member = state.member_named(node.as_str()).ok_or_else(|| no_such_node(state, node))?;
        if !role.votes() {
            check_quorum_without(&agreement, state, member)?;
        }
        (member.id, state.config.voters.contains(&member.id), state.site.charter.promote_after_ms)
    };
    let text = if role.votes() && !votes {
        let settled = crate::words::span(promote_after_ms.into());
        format!("{node} is a {} now; it votes after it has been up to date for {settled}", role.as_str())
    } else {
        format!("{node} is a {} now", role.as_str())
    };
    let mut done = order(session, Act::SetRole { node: id, role }, &answers, text).await?;
    if !args.no_wait && !role.votes() {
        done.carried_out = Some(wait_until_not_voting(session, node, id).await);
    }
    finish(session, &done)
}

/// Fails unless a majority of the remaining voters answers.
pub(super) fn check_quorum_without(
    agreement: &Agreement<'_>,
    state: &State,
    member: &Member,
) -> Result<(), Failure> {
    if !state.config.voters.contains(&member.id) {
        return Ok(());
    }
    let name = &member.name;
    let staying: Vec<NodeId> = state.config.voters.iter().copied().filter(|id| *id != member.id).collect();
    if staying.is_empty() {
        return Err(Failure::Usage(format!(
            "{name} is the only voter, and the mesh needs one: add another server first (`stead deploy --add`)"
        )));
    }
    let silent: Vec<NodeId> =
        staying.iter().copied().filter(|id| agreement.status_of(*id).is_none()).collect();
    if staying.len() - silent.len() > staying.len() / 2 {
        return Ok(());
    }
    let names: Vec<String> = silent.iter().map(|id| state.name_of(*id)).collect();
    Err(Failure::Failed(format!(
        "without {name}, only {} of the other {} voters would answer, which is not a majority. Start {} again, or remove it first",
        staying.len() - silent.len(),
        staying.len(),
        names.join(" or ")
    )))
}

/// Waits until the node no longer votes and another node leads. Removing a leader would lose the commands in
/// flight.
pub(super) async fn wait_until_not_voting(session: &Session, node: &Name, id: NodeId) -> bool {
    let free = |agreement: &Agreement<'_>| {
        let led = agreement.leader.is_some_and(|leader| leader != id);
        led && agreement.state().is_some_and(|state| agreement.quorum && !state.config.voters.contains(&id))
    };
    let what = format!("waiting until the vote of {node} is no longer needed");
    until_within(session, session.settle_within(), &what, free).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Answers;
    use crate::sample;

    fn check(answers: &Answers, node: u64) -> Result<(), Failure> {
        let agreement = Agreement::of(answers);
        let state = agreement.state().unwrap();
        check_quorum_without(&agreement, state, &state.members[&NodeId(node)])
    }

    #[test]
    fn a_voter_is_removed_only_if_most_others_answer() {
        assert_eq!(check(&sample::healthy(), 2), Ok(()));
        assert_eq!(check(&sample::silent(&[2]), 2), Ok(()), "the lost node itself can be removed");
        let told = check(&sample::silent(&[2]), 1).unwrap_err().to_string();
        insta::assert_snapshot!(told, @"without a, only 1 of the other 2 voters would answer, which is not a majority. Start b again, or remove it first");
    }

    #[test]
    fn a_non_voter_can_always_be_removed_and_the_only_voter_never() {
        let mut answers = sample::silent(&[2]);
        for node in [1, 3] {
            sample::status(&mut answers, node).state.config.voters.remove(&NodeId(2));
            sample::status(&mut answers, node).state.config.voters.remove(&NodeId(3));
        }
        assert_eq!(check(&answers, 3), Ok(()));
        insta::assert_snapshot!(check(&answers, 1).unwrap_err().to_string(), @"a is the only voter, and the mesh needs one: add another server first (`stead deploy --add`)");
    }
}
