//! Queries the status of all nodes in parallel, with a deadline.
//!
//! Nodes in the context are queried directly; newer nodes are discovered from the first answers. A node that
//! does not answer is queried again through one that does, so one reachable node is enough to see the whole
//! mesh.
//!
//! **Invariant.** The result has an answer or an error for every node. A removed node is omitted once a
//! majority confirms the removal.

mod link;

pub(crate) use link::{Link, LinkError};

use crate::agreement::Agreement;
pub use crate::agreement::{Answers, NodeAnswer};
use crate::context::{Contact, Context, contact_of};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use stead_node::base::identity::Identity;
use stead_proto::admin::{Answer, Request, Status};
use stead_proto::id::{ClusterId, Name, NodeId};
use stead_proto::roster::Member;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How the CLI connects to a mesh.
#[derive(Clone, Debug)]
pub enum MeshAccess {
    /// Over the network, authenticated by an operator key.
    Network { context: Context, operator: Arc<Identity> },
    /// Through the local agent's socket.
    Socket(PathBuf),
}

/// Queries all nodes within `deadline`.
pub async fn query_all(access: &MeshAccess, deadline: Duration) -> Answers {
    let end = Instant::now() + deadline;
    // The remaining time is for relayed queries.
    let direct = deadline.mul_f32(0.6);
    let mut answers = match access {
        MeshAccess::Network { context, operator } => over_network(context, operator, direct, end).await,
        MeshAccess::Socket(path) => over_socket(path, direct).await,
    };
    let silent: Vec<NodeId> =
        answers.iter().filter(|(_, heard)| heard.answer.is_err()).map(|(id, _)| *id).collect();
    let relay = answers.iter().find(|(_, heard)| heard.answer.is_ok());
    if let Some((relay, name)) = relay.map(|(id, heard)| (*id, heard.name.clone())) {
        through(access, relay, &name, &silent, end, &mut answers).await;
    }
    forget_removed(&mut answers);
    answers
}

/// The answers of these nodes to one request. Through the local socket, only the local agent can be asked.
pub(crate) async fn ask_each(
    access: &MeshAccess,
    answers: &Answers,
    nodes: impl IntoIterator<Item = NodeId>,
    request: &Request,
    within: Duration,
) -> BTreeMap<NodeId, Answer> {
    let is_local =
        |node: &NodeId| answers.get(node).is_some_and(|heard| heard.via.is_none() && heard.answer.is_ok());
    let mut tasks = JoinSet::new();
    for node in
        nodes.into_iter().filter(|node| matches!(access, MeshAccess::Network { .. }) || is_local(node))
    {
        let (access, members, request) = (access.clone(), roster(answers), request.clone());
        tasks.spawn(tokio::time::timeout(within, async move {
            let link = Link::to_node(&access, node, &members, within).await.ok()?;
            let answer = link.ask(&request, within).await;
            link.close().await;
            Some((node, answer.ok()?))
        }));
    }
    tasks.join_all().await.into_iter().filter_map(|asked| asked.ok()?).collect()
}

/// Drops nodes that the context file still lists but that a majority reports as removed.
fn forget_removed(answers: &mut Answers) {
    let agreement = Agreement::of(answers);
    let Some(state) = agreement.state().filter(|_| agreement.quorum) else { return };
    let members: BTreeSet<NodeId> = state.members.keys().copied().collect();
    answers.retain(|node, _| members.contains(node));
}

async fn over_network(
    context: &Context,
    operator: &Arc<Identity>,
    direct: Duration,
    end: Instant,
) -> Answers {
    let mut answers = all_of(context.nodes.clone(), context.cluster, operator, direct).await;
    let known = |id: &NodeId| context.nodes.iter().any(|contact| contact.id == *id);
    let newcomers: Vec<Contact> =
        roster(&answers).values().filter(|member| !known(&member.id)).map(contact_of).collect();
    if !newcomers.is_empty() {
        let left = end.duration_since(Instant::now()).mul_f32(0.5);
        answers.extend(all_of(newcomers, context.cluster, operator, left).await);
    }
    answers
}

async fn all_of(
    contacts: Vec<Contact>,
    cluster: ClusterId,
    operator: &Arc<Identity>,
    deadline: Duration,
) -> Answers {
    let mut tasks = JoinSet::new();
    for contact in contacts {
        let operator = operator.clone();
        tasks.spawn(async move {
            let answer = one(&contact, cluster, &operator, deadline).await;
            (contact.id, NodeAnswer { name: contact.name, answer, via: None })
        });
    }
    tasks.join_all().await.into_iter().collect()
}

async fn one(
    contact: &Contact,
    cluster: ClusterId,
    operator: &Identity,
    deadline: Duration,
) -> Result<Box<Status>, String> {
    let asked = async {
        let link = Link::to(contact, cluster, operator, deadline).await?;
        let answer = link.ask(&Request::Status, deadline).await;
        link.close().await;
        answer
    };
    match tokio::time::timeout(deadline, asked).await {
        Ok(Ok(Answer::Status(status))) if status.node == contact.id => Ok(status),
        Ok(Ok(Answer::Status(status))) => {
            Err(format!("reports the id {}: correct `id` in the context file", status.node))
        }
        Ok(Ok(Answer::Unavailable { why, .. })) => Err(why),
        Ok(Ok(Answer::Refused(refusal))) => Err(refusal.to_string()),
        Ok(Ok(
            Answer::Committed { .. }
            | Answer::Genesis(_)
            | Answer::History(_)
            | Answer::Snapshots(_)
            | Answer::Undo(_)
            | Answer::TokenUsed(_)
            | Answer::Restrictions(_)
            | Answer::Survey(_)
            | Answer::Forecast(_)
            | Answer::Secrets(_)
            | Answer::Release(_)
            | Answer::Inspection(_)
            | Answer::Remains(_)
            | Answer::Recovers(_),
        )) => Err("unexpected answer type".into()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer within {} ms", deadline.as_millis())),
    }
}

/// Queries the local agent. The other nodes get placeholders, to be filled by relayed queries.
async fn over_socket(path: &Path, deadline: Duration) -> Answers {
    let asked = async {
        let link = Link::to_socket(path).await?;
        link.ask(&Request::Status, deadline).await
    };
    let status = match tokio::time::timeout(deadline, asked).await {
        Ok(Ok(Answer::Status(status))) => status,
        Ok(Ok(_)) | Err(_) => return alone(format!("{}: the agent is busy", path.display())),
        Ok(Err(error)) => return alone(error.to_string()),
    };
    let unasked = |member: &Member| {
        (member.id, NodeAnswer { name: member.name.clone(), answer: Err("not asked yet".into()), via: None })
    };
    let mut answers: Answers = status.state.members.values().map(unasked).collect();
    let me = status.node;
    if let Some(heard) = answers.get_mut(&me) {
        heard.answer = Ok(status);
    }
    answers
}

/// The result when the local agent does not answer.
fn alone(why: String) -> Answers {
    let name: Name = "local".parse().expect("\"local\" is a valid name");
    Answers::from([(NodeId(0), NodeAnswer { name, answer: Err(why), via: None })])
}

async fn through(
    access: &MeshAccess,
    relay: NodeId,
    via: &Name,
    silent: &[NodeId],
    end: Instant,
    answers: &mut Answers,
) {
    let left = end.duration_since(Instant::now());
    let members = roster(answers);
    let mut tasks = JoinSet::new();
    for node in silent.iter().copied().filter(|node| members.contains_key(node)) {
        let (access, members) = (access.clone(), members.clone());
        tasks.spawn(async move {
            let asked = async {
                let link = Link::to_node(&access, relay, &members, left).await?;
                let answer = link.ask(&Request::StatusOf(node), left).await;
                link.close().await;
                answer
            };
            (node, tokio::time::timeout(left, asked).await)
        });
    }
    while let Some(done) = tasks.join_next().await {
        let Ok((node, answer)) = done else { continue };
        let Some(heard) = answers.get_mut(&node) else { continue };
        match answer {
            Ok(Ok(Answer::Status(status))) if status.node == node => {
                (heard.answer, heard.via) = (Ok(status), Some(via.clone()));
            }
            Ok(Ok(Answer::Unavailable { why, .. })) if matches!(access, MeshAccess::Socket(_)) => {
                heard.answer = Err(why)
            }
            Err(_) if matches!(access, MeshAccess::Socket(_)) => {
                heard.answer = Err("no answer in time".into())
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// The union of the rosters in all answers.
pub(crate) fn roster(answers: &Answers) -> BTreeMap<NodeId, Member> {
    let states = answers.values().filter_map(|heard| heard.answer.as_ref().ok());
    let mut states: Vec<_> = states.map(|status| &status.state).collect();
    states.sort_by_key(|state| state.applied);
    // The newest state wins for each node.
    states.into_iter().flat_map(|state| state.members.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[tokio::test]
    async fn root_sees_the_whole_mesh_through_the_agent_of_one_server() {
        let answers = sample::healthy();
        let agent = sample::agent(move |request| match request {
            Request::Status => Answer::Status(answers[&NodeId(1)].answer.clone().unwrap()),
            Request::StatusOf(NodeId(2)) => Answer::Status(answers[&NodeId(2)].answer.clone().unwrap()),
            Request::StatusOf(_) => {
                Answer::Unavailable { why: "#3 does not answer: not connected".into(), unknown: false }
            }
            Request::Submit(_)
            | Request::Witness(_)
            | Request::Genesis
            | Request::History(_)
            | Request::Snapshots(_)
            | Request::Undo(..)
            | Request::UseToken(..)
            | Request::Restrictions
            | Request::Survey(_)
            | Request::Inspect
            | Request::Forecast
            | Request::Secrets
            | Request::Release(_)
            | Request::Remains
            | Request::Recover(_) => {
                panic!("unexpected request")
            }
        });
        let heard = query_all(&agent.access(), Duration::from_secs(5)).await;
        let via = |id| heard[&NodeId(id)].via.as_ref().map(Name::as_str);
        assert_eq!((via(1), via(2), via(3)), (None, Some("a"), None));
        assert_eq!(heard[&NodeId(3)].answer, Err("#3 does not answer: not connected".into()));
        assert!(Agreement::of(&heard).quorum);
    }

    #[test]
    fn a_removed_node_is_forgotten_only_if_a_majority_says_so() {
        let mut answers = sample::silent(&[3]);
        for node in [1, 2] {
            sample::status(&mut answers, node).state.members.remove(&NodeId(3));
        }
        forget_removed(&mut answers);
        assert!(!answers.contains_key(&NodeId(3)));
        let mut answers = sample::silent(&[2, 3]);
        sample::status(&mut answers, 1).state.members.remove(&NodeId(3));
        forget_removed(&mut answers);
        assert_eq!(answers.len(), 3, "a single node cannot hide a member");
    }

    #[tokio::test]
    async fn an_agent_that_is_not_there_is_a_silent_node() {
        let heard =
            query_all(&MeshAccess::Socket("/nowhere/agent.sock".into()), Duration::from_secs(5)).await;
        assert_eq!(heard.len(), 1);
        assert!(Agreement::of(&heard).basis.is_none());
    }
}
