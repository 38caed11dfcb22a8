//! The shared log that stands in for Raft. A candidate always wins, and an entry is committed at once.

use super::{HOP, Node, World};
use crate::fixtures::operator;
use std::collections::BTreeSet;
use std::sync::Arc;
use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::Command;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::{Event, RaftFacts};
use stead_proto::order::{Act, Order};
use stead_proto::state::State;

impl Node {
    /// (term, index).
    pub(super) fn last_entry(&self) -> (u64, u64) {
        (1, self.applied.try_into().unwrap())
    }
}

impl World {
    /// The state after this many entries.
    #[must_use]
    pub fn state_at(&self, applied: usize) -> State {
        let mut state = State::begin(self.cluster, &self.genesis);
        for (index, command) in (1..).zip(self.log.iter().take(applied)) {
            state.apply(index, command);
        }
        state
    }

    #[must_use]
    pub fn version(&self) -> MeshVersion {
        self.state_at(self.log.len()).version
    }

    /// Commits a command of the operator.
    pub fn order(&mut self, act: Act) {
        // The log takes the time of an order from its serial number, in microseconds.
        let order = Order { serial: self.now.as_ns() / 1_000, act };
        self.commit(&Command::Order(operator().sign(self.cluster, &order).unwrap()));
    }

    pub fn commit(&mut self, command: &Command) {
        self.log.push(codec::encode(command, COMMAND_FRAME_BYTES_MAX).unwrap());
        self.publish();
    }

    /// Sends the current state to every node that follows the leader.
    pub fn publish(&mut self) {
        if self.leader.is_none() {
            return;
        }
        let state = Arc::new(self.state_at(self.log.len()));
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            let is_member = state.members.contains_key(&id);
            if is_member && self.nodes[&id].mesh.is_some() && self.follows(id) && !self.lagging.contains(&id)
            {
                self.node(id).applied = self.log.len();
                let mut state = state.clone();
                if self.diverged.contains(&id) {
                    Arc::make_mut(&mut state).digest = [13; 32];
                }
                self.push(self.now.after(HOP), id, Event::State(state));
            }
        }
        self.tell_raft();
    }

    /// Sends every node its Raft status, and a heartbeat if it follows the leader. Only the learners of the genesis do not vote.
    pub fn tell_raft(&mut self) {
        let learners = self.genesis.members.iter().filter(|member| !member.role.votes());
        let learners: BTreeSet<NodeId> = learners.map(|member| member.id).collect();
        let all: BTreeSet<NodeId> = self.nodes.keys().copied().collect();
        for id in all.iter().copied() {
            let (node, follows) = (&self.nodes[&id], self.follows(id));
            let facts = RaftFacts {
                term: node.term,
                voted_for: node.voted_for.or(self.leader).unwrap_or_default(),
                last: node.last_entry(),
                durable: node.last_entry(),
                leader: self.leader.filter(|_| follows),
                leading: self.leader == Some(id) && !self.powerless,
                able: true,
                voters: &(&all - &learners) - &self.outside_raft,
                learners: learners.clone(),
                joint: self.joint,
            };
            self.push(self.now, id, Event::Raft(facts));
            if follows && self.leader != Some(id) {
                self.push(self.now, id, Event::LeaderHeard);
            }
        }
    }

    /// Whether a node reaches and accepts the leader.
    #[must_use]
    pub fn follows(&self, id: NodeId) -> bool {
        self.leader.is_some_and(|leader| {
            let decided = &self.nodes[&id].decided;
            let rejects = decided.refused.contains(&leader) || decided.rejected_leaders.contains(&leader);
            leader == id || !(rejects || self.net.cut.contains(&(leader, id)))
        })
    }

    pub(super) fn majority_follows(&self) -> bool {
        2 * self.nodes.keys().filter(|node| self.follows(**node)).count() > self.nodes.len()
    }
}
