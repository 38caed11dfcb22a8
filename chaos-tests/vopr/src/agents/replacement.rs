//! Replaces lost servers, as an operator would.

use super::agent_views::AgentViews;
use super::client::Client;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use stead_proto::roster::Role;
use stead_proto::seed::Seed;
use stead_proto::state::State;
use stead_sim::mesh::fixtures::member;
use tokio::time::sleep;

const POLL_EVERY: Duration = Duration::from_secs(2);

/// One replacement at a time: a mesh of three that loses two servers may lose committed entries. Clones share
/// state.
#[derive(Clone, Debug, Default)]
pub struct Replacements(Arc<Mutex<Option<Replacement>>>);

#[derive(Clone, Debug)]
struct Replacement {
    lost: NodeId,
    /// The new server's ID and roster, until it starts.
    bought: Option<(NodeId, Seed)>,
    runs: bool,
}

/// The operator's next step in replacing a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Order(Act),
    Wait,
    /// Set up the new server, which catches up and then becomes a voter.
    Install(NodeId),
    /// The new server votes.
    Done,
}

impl Replacements {
    /// Starts the replacement of a server.
    pub fn lose(&self, lost: NodeId) {
        *self.lock() = Some(Replacement { lost, bought: None, runs: false });
    }

    /// The lost server, until its replacement votes.
    #[must_use]
    pub fn lost(&self) -> Option<NodeId> {
        self.lock().as_ref().map(|replacement| replacement.lost)
    }

    /// Provisions the new server, once.
    fn buy(&self, node: NodeId, seed: impl FnOnce() -> Seed) {
        if let Some(replacement) = self.lock().as_mut().filter(|replacement| !replacement.runs) {
            (replacement.bought, replacement.runs) = (Some((node, seed())), true);
        }
    }

    /// Takes the newly provisioned server.
    #[must_use]
    pub fn deliver(&self) -> Option<(NodeId, Seed)> {
        self.lock().as_mut()?.bought.take()
    }

    fn settle(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<Replacement>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The next step in replacing `lost` in a mesh of `nodes`.
#[must_use]
pub fn next_step(state: &State, lost: NodeId, nodes: usize) -> Step {
    match state.members.get(&lost) {
        Some(member) if member.role.votes() => Step::Order(Act::SetRole { node: lost, role: Role::Learner }),
        Some(_) if state.config.voters.contains(&lost) => Step::Wait,
        Some(_) => Step::Order(Act::Remove(lost)),
        None if state.members.len() < nodes => {
            Step::Order(Act::Admit(Box::new(member(NodeId(state.node_id_max.0 + 1)))))
        }
        None if state.config.voters.contains(&state.node_id_max) => Step::Done,
        None => Step::Install(state.node_id_max),
    }
}

/// Replaces every lost server.
pub async fn replace_lost(replacements: Replacements, views: AgentViews, mut client: Client, nodes: usize) {
    loop {
        sleep(POLL_EVERY).await;
        let (Some(lost), Some((state, term))) = (replacements.lost(), views.newest()) else { continue };
        client.refresh_nodes();
        match next_step(&state, lost, nodes) {
            Step::Order(act) => drop(client.give(act).await),
            Step::Wait => {}
            Step::Install(node) => replacements.buy(node, || Seed::of(&state, term)),
            Step::Done => replacements.settle(),
        }
    }
}
