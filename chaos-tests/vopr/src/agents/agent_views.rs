//! Read-only views of the running agents, like those in their status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_node::consensus::{Consensus, Role};
use stead_proto::id::NodeId;
use stead_proto::report::LogSeen;
use stead_proto::state::State;
use tokio::sync::watch;

#[derive(Clone, Default)]
pub struct AgentViews(Arc<Mutex<BTreeMap<NodeId, AgentView>>>);

#[derive(Clone)]
struct AgentView {
    consensus: Arc<Consensus>,
    states: watch::Receiver<Arc<State>>,
}

impl AgentViews {
    /// Registers a running agent.
    pub(super) fn begin(&self, id: NodeId, consensus: Arc<Consensus>, states: watch::Receiver<Arc<State>>) {
        self.lock().insert(id, AgentView { consensus, states });
    }

    /// Unregisters an agent.
    pub(super) fn end(&self, id: NodeId) {
        self.lock().remove(&id);
    }

    /// The latest state of each agent.
    #[must_use]
    pub fn states(&self) -> Vec<(NodeId, Arc<State>)> {
        self.lock().iter().map(|(id, mind)| (*id, mind.states.borrow().clone())).collect()
    }

    /// The latest state of all, and the term of the agent that has it.
    #[must_use]
    pub fn newest(&self) -> Option<(Arc<State>, u64)> {
        let views = self.lock();
        let newest = views.values().max_by_key(|mind| mind.states.borrow().applied)?;
        Some((newest.states.borrow().clone(), newest.consensus.status().term))
    }

    /// What a node knows of the log.
    pub(super) fn log(&self, node: NodeId) -> Option<LogSeen> {
        let views = self.lock();
        let status = views.get(&node)?.consensus.status();
        let (leader, durable) = (status.leader.map(NodeId), status.durable_log.unwrap_or_default());
        let (term, voted_for) = (status.vote_term, NodeId(status.vote_for));
        Some(LogSeen { term, voted_for, leader, durable, ..LogSeen::default() })
    }

    /// The other running nodes.
    pub(super) fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.lock().keys().copied().filter(|other| *other != node).collect()
    }

    /// Whether the node's isolation is committed.
    pub(super) fn isolate(&self, node: NodeId) -> bool {
        self.newest().is_some_and(|(state, _)| state.is_isolated(node))
    }

    /// Whether exactly these nodes vote, both in the replicated state and in Raft.
    pub(super) fn all_vote(&self, all: &BTreeSet<NodeId>) -> bool {
        let views = self.lock();
        let newest = views.values().max_by_key(|mind| mind.states.borrow().applied);
        newest.is_some_and(|mind| {
            let status = mind.consensus.status();
            let ids = status.voters.into_iter().map(NodeId);
            !status.joint
                && mind.states.borrow().config.voters == *all
                && ids.collect::<BTreeSet<_>>() == *all
        })
    }

    /// Those of `nodes` that are in joint consensus, where the loss of an old voter stops the mesh.
    #[must_use]
    pub fn joint(&self, nodes: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let views = self.lock();
        let joint = views.iter().filter(|(id, mind)| nodes.contains(id) && mind.consensus.status().joint);
        joint.map(|(id, _)| *id).collect()
    }

    /// The leader, if a majority has just confirmed it.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let views = self.lock();
        let leads = |mind: &AgentView| {
            let status = mind.consensus.status();
            status.role == Role::Leader && status.quorum_acked_ms_ago.is_some_and(|ms| ms < 1_000)
        };
        views.iter().find(|(_, mind)| leads(mind)).map(|(id, _)| *id)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, AgentView>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
