//! The replicated state inside Raft's state machine, published to the rest of the agent after each entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::Command;
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::incident::IncidentKind;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use stead_proto::state::State;
use tokio::sync::watch;

use super::overrides::Overrides;
use crate::consensus::{Electors, Replica, ReplicaError, Wanted};

/// The one writer of the state.
#[derive(Debug)]
pub(crate) struct StateReplica {
    state: watch::Sender<Arc<State>>,
}

impl StateReplica {
    /// Starts from `state`; the receiver always shows the newest.
    #[must_use]
    pub(crate) fn new(state: State) -> (Self, watch::Receiver<Arc<State>>) {
        let (sender, receiver) = watch::channel(Arc::new(state));
        (Self { state: sender }, receiver)
    }
}

impl StateReplica {
    fn read(&self, index: u64, bytes: &[u8]) -> Result<State, ReplicaError> {
        let state: State = codec::decode(bytes, SNAPSHOT_BYTES_MAX)?;
        if state.cluster != self.state.borrow().cluster {
            return Err(ReplicaError::OtherMesh);
        }
        if state.applied > index {
            return Err(ReplicaError::Ahead { applied: state.applied, index });
        }
        Ok(state)
    }
}

impl Replica for StateReplica {
    fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8> {
        let mut outcome = Vec::new();
        self.state.send_modify(|state| {
            let result = Arc::make_mut(state).apply(index, command);
            outcome = codec::encode(&result, COMMAND_FRAME_BYTES_MAX).expect("outcomes are bounded");
        });
        outcome
    }

    fn forces_checkpoint(&self, command: &[u8]) -> bool {
        // Frames of the first mesh version cannot record a divergence.
        MeshVersion::of(command) > MeshVersion::default()
            && self.state.borrow().version.has(command)
            && matches!(
                codec::decode(command, COMMAND_FRAME_BYTES_MAX),
                Ok(Command::Note { matter: IncidentKind::Diverged(_), .. })
            )
    }

    fn wanted(&self, commands: &[(u64, &[u8])]) -> Option<Wanted> {
        let mut state = self.state.borrow().clone();
        for (index, command) in commands {
            if *index > state.applied {
                Arc::make_mut(&mut state).apply(*index, command);
            }
        }
        let raw = |nodes: BTreeSet<NodeId>| nodes.into_iter().map(|node| node.0).collect();
        let (voters, learners) = state.wanted_members();
        Some(Wanted { voters: raw(voters), learners: raw(learners) })
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(&**self.state.borrow(), SNAPSHOT_BYTES_MAX).expect("the state is bounded")
    }

    fn check(&self, index: u64, bytes: &[u8]) -> Result<(), ReplicaError> {
        self.read(index, bytes).map(drop)
    }

    fn restore(&mut self, index: u64, bytes: &[u8]) -> Result<(), ReplicaError> {
        let state = self.read(index, bytes)?;
        self.state.send_replace(Arc::new(state));
        Ok(())
    }

    fn replay(&mut self, index: u64, bytes: &[u8], commands: &[(u64, Vec<u8>)]) -> Result<(), ReplicaError> {
        let mut state = self.read(index, bytes)?;
        for (index, command) in commands {
            state.apply(*index, command);
        }
        self.state.send_replace(Arc::new(state));
        Ok(())
    }
}

/// The voters according to the state and the operator overrides.
#[derive(Debug)]
pub(crate) struct StateElectors {
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) overrides: Overrides,
}

impl Electors for StateElectors {
    fn keys(&self) -> BTreeMap<NodeId, PublicKey> {
        self.overrides
            .view(self.states.borrow().clone())
            .members
            .values()
            .map(|member| (member.id, member.key))
            .collect()
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.overrides.view(self.states.borrow().clone()).config.voters.clone()
    }

    fn is_to_vote(&self, node: NodeId) -> bool {
        self.overrides.view(self.states.borrow().clone()).wants_vote(node)
    }

    fn voters_override(&self) -> Option<BTreeSet<NodeId>> {
        self.overrides.voters_override(&self.states.borrow())
    }
}
