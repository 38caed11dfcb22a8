//! Chooses the recovery node among the survivors, and lists the possible losses. Pure.

use super::output::{LostNode, Recovery, Survivor};
use crate::agreement::Answers;
use crate::exit::Failure;
use crate::words::{list, span};
use std::collections::BTreeSet;
use stead_proto::admin::Status;
use stead_proto::id::NodeId;
use stead_proto::recovery::{self, LogSummary, choose_recovery_node};
use stead_proto::roster::Member;
use stead_proto::state::State;

/// The command to sign, and the summary that the admin sees first.
pub(super) struct Proposal {
    pub(super) recovery: recovery::Recovery,
    pub(super) shown: Recovery,
}

/// Fails if a majority of the voters answers, or no node does.
pub(super) fn check_is_needed(answers: &Answers) -> Result<(), Failure> {
    let Some(state) = newest(answers) else {
        return Err(Failure::NoQuorum(
            "cannot recover: no server answers. Start the agent on a server that still has its data, \
             then check `stead status`"
                .into(),
        ));
    };
    let there = |voter: &&NodeId| !state.is_isolated(**voter) && status(answers, **voter).is_some();
    let (answering, voters) = (state.config.voters.iter().filter(there).count(), state.config.voters.len());
    if 2 * answering > voters {
        return Err(Failure::Usage(format!(
            "{answering} of {voters} voters answer, which is a majority: no recovery is needed. `stead \
             status` shows the health of the mesh, and `stead remove NODE` removes a lost server. If the mesh has had no \
             leader for minutes, see \"A majority answers, but nobody leads\" in docs/recovery.md"
        )));
    }
    Ok(())
}

pub(super) fn proposal(answers: &Answers, remains: &[LogSummary]) -> Result<Proposal, Failure> {
    let state = newest(answers).ok_or_else(|| Failure::NoQuorum("no server answers".into()))?;
    let recovery_node = choose_recovery_node(state, remains).ok_or_else(|| {
        Failure::Failed(
            "cannot recover: each server that answers is isolated, on probation, or lacks log entries".into(),
        )
    })?;
    let survives = |node: NodeId| remains.iter().any(|one| one.node == node);
    let lost: Vec<&Member> = state
        .members
        .values()
        .filter(|member| !survives(member.id) && !state.is_isolated(member.id))
        .collect();
    let term = remains.iter().map(|one| one.term).max().unwrap_or_default().saturating_add(1);
    let recovery = recovery::Recovery {
        heir: recovery_node.node,
        lost: lost.iter().map(|member| member.id).collect(),
        last: recovery_node.last,
        digest: recovery_node.digest(),
        term,
    };
    let survivors: Vec<Survivor> =
        remains.iter().map(|one| survivor(answers, state, one, recovery_node)).collect();
    let lost: Vec<LostNode> = lost.into_iter().map(|member| lost_node(answers, member)).collect();
    let shown = Recovery {
        heir: state.name_of(recovery_node.node),
        kept_unconfirmed: recovery_node.digests.len().saturating_sub(1),
        risks: risks(recovery_node, &survivors, &lost),
        survivors,
        lost,
        done: false,
        served: None,
    };
    Ok(Proposal { recovery, shown })
}

fn newest(answers: &Answers) -> Option<&State> {
    let states = answers.values().filter_map(|heard| heard.answer.as_ref().ok()).map(|status| &status.state);
    states.max_by_key(|state| state.applied)
}

fn status(answers: &Answers, node: NodeId) -> Option<&Status> {
    answers.get(&node)?.answer.as_deref().ok()
}

fn survivor(answers: &Answers, state: &State, one: &LogSummary, recovery_node: &LogSummary) -> Survivor {
    Survivor {
        node: state.name_of(one.node),
        last_index: one.last.1,
        last_term: one.last.0,
        committed: one.committed(),
        digest: crate::words::hex(&one.digest()),
        quorum_ms_ago: status(answers, one.node).and_then(|status| quorum_ms_ago(status, state)),
        dropped: one.beyond(recovery_node),
    }
}

/// The time since this node last had contact with a majority of the voters, counting itself.
fn quorum_ms_ago(status: &Status, state: &State) -> Option<u64> {
    let voters: &BTreeSet<NodeId> = &state.config.voters;
    let others = status.peers.iter().filter(|peer| voters.contains(&peer.node));
    let mut heard: Vec<u64> = others.filter_map(|peer| peer.heard_ms_ago).collect();
    heard.sort_unstable();
    let needed = state.config.majority() - usize::from(voters.contains(&status.node));
    if needed == 0 { Some(0) } else { heard.get(needed - 1).copied() }
}

fn lost_node(answers: &Answers, member: &Member) -> LostNode {
    let statuses = answers.values().filter_map(|heard| heard.answer.as_deref().ok());
    let seen: Vec<_> =
        statuses.flat_map(|status| &status.peers).filter(|peer| peer.node == member.id).collect();
    let reported = seen.iter().filter_map(|peer| peer.report.as_ref());
    LostNode {
        node: member.name.to_string(),
        role: member.role.as_str(),
        addresses: member.addresses.iter().map(ToString::to_string).collect(),
        heard_ms_ago: seen.iter().filter_map(|peer| peer.heard_ms_ago).min(),
        last_index: reported.map(|(_, report)| report.log.durable.1).max(),
    }
}

fn risks(recovery_node: &LogSummary, survivors: &[Survivor], lost: &[LostNode]) -> Vec<String> {
    let mut risks = Vec::new();
    for node in lost {
        let beyond = node.last_index.unwrap_or_default().saturating_sub(recovery_node.last.1);
        if beyond > 0 {
            risks.push(format!(
                "{} reported {beyond} log entries that no remaining server has: those changes are lost",
                node.node
            ));
        }
    }
    for one in survivors.iter().filter(|one| one.dropped > 0) {
        risks.push(format!(
            "{} has {} log entries that the continuing server lacks: they are dropped, although they may \
             have been committed",
            one.node, one.dropped
        ));
    }
    let since = survivors.iter().filter_map(|one| one.quorum_ms_ago).min();
    let since = since.map_or_else(
        || "since the remaining servers started".into(),
        |ms| format!("in the last {}", span(ms)),
    );
    let names: Vec<&str> = lost.iter().map(|node| node.node.as_str()).collect();
    risks.push(format!("if {} kept running, any changes made there {since} are lost", list(&names)));
    risks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    fn remains(node: u64, last: (u64, u64), digests: &[(u64, u8)]) -> LogSummary {
        let digests = digests.iter().map(|(index, byte)| (*index, [*byte; 32])).collect();
        LogSummary { node: NodeId(node), term: last.0, last, digests }
    }

    #[test]
    fn a_mesh_whose_majority_answers_is_not_recovered() {
        let told = check_is_needed(&sample::silent(&[2])).unwrap_err().to_string();
        insta::assert_snapshot!(told, @"2 of 3 voters answer, which is a majority: no recovery is needed. `stead status` shows the health of the mesh, and `stead remove NODE` removes a lost server. If the mesh has had no leader for minutes, see \"A majority answers, but nobody leads\" in docs/recovery.md");
        assert_eq!(check_is_needed(&sample::silent(&[2, 3])), Ok(()));
        assert!(matches!(check_is_needed(&sample::silent(&[1, 2, 3])), Err(Failure::NoQuorum(_))));
    }

    #[test]
    fn silent_nodes_are_removed_and_their_lost_entries_are_listed() {
        let mut answers = sample::silent(&[2, 3]);
        let peers = &mut sample::status(&mut answers, 1).peers;
        peers[0].report.as_mut().unwrap().1.log.durable = (5, 124);
        let found = [remains(1, (5, 121), &[(120, 1), (121, 2)])];
        let Proposal { recovery, shown } = proposal(&answers, &found).unwrap();
        assert_eq!((recovery.heir, recovery.last, recovery.term), (NodeId(1), (5, 121), 6));
        assert_eq!((recovery.lost, recovery.digest), ([NodeId(2), NodeId(3)].into(), [2; 32]));
        assert_eq!((shown.kept_unconfirmed, shown.survivors[0].committed), (1, 120));
        insta::assert_snapshot!(shown.risks[0], @"b reported 3 log entries that no remaining server has: those changes are lost");
        insta::assert_snapshot!(shown.risks[1], @"if b and w kept running, any changes made there in the last 43 s are lost");
    }
}
