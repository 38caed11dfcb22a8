//! The simulated operator: submits signed commands to random nodes and records acknowledgements.

use super::agent_views::AgentViews;
use super::invariants::Checker;
use super::net::Net;
use super::time::Time;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use stead_node::transport::{Inbound, Reply, Who};
use stead_proto::admin::{Answer, Request};
use stead_proto::codec;
use stead_proto::command::Command;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::{ADMIN_FRAME_BYTES_MAX, COMMAND_FRAME_BYTES_MAX};
use stead_proto::order::{Act, Order};
use stead_sim::mesh::fixtures::{operator, www};
use stead_sim::rng::Rng;
use tokio::time::{sleep, timeout};

/// Longer than the agent's own timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Client {
    pub cluster: ClusterId,
    /// The nodes to which commands may be sent.
    pub nodes: Vec<NodeId>,
    pub views: AgentViews,
    pub net: Net,
    pub time: Time,
    /// Records acknowledgements.
    pub checker: Checker,
    pub rng: Rng,
}

impl Client {
    /// Submits commands forever, with pauses of up to `pause_ms`.
    pub async fn run(mut self, pause_ms: u64) {
        loop {
            sleep(Duration::from_millis(self.rng.between(1, pause_ms))).await;
            self.refresh_nodes();
            self.order().await;
        }
    }

    /// Updates `nodes` from the roster.
    pub fn refresh_nodes(&mut self) {
        if let Some((state, _)) = self.views.newest() {
            self.nodes = state.members.keys().copied().collect();
        }
    }

    /// Submits a random command. Returns whether it was acknowledged.
    pub async fn order(&mut self) -> bool {
        let act = self.act();
        self.give(act).await
    }

    /// Submits a move, which unlike a drain always leaves a node to serve.
    pub async fn order_move(&mut self) -> bool {
        let to = self.node();
        self.give(Act::Move { endpoint: www(), to }).await
    }

    /// Submits `act`. Returns whether it was acknowledged.
    pub async fn give(&mut self, act: Act) -> bool {
        let order = Order { serial: 1_800_000_000_000_000 + self.time.ms() * 1_000, act };
        let signed = operator().sign(self.cluster, &order).expect("the command fits into a frame");
        let command = codec::encode(&Command::Order(signed.clone()), COMMAND_FRAME_BYTES_MAX)
            .expect("the command fits into a frame");
        let request = codec::encode(&Request::Submit(signed), COMMAND_FRAME_BYTES_MAX)
            .expect("the command fits into a frame");
        let to = self.node();
        // With any other reply, or none, the outcome is unknown.
        let Some(Answer::Committed { index, .. }) = self.ask(to, request).await else { return false };
        self.checker.acked(index, &command);
        true
    }

    async fn ask(&self, to: NodeId, bytes: Vec<u8>) -> Option<Answer> {
        let inboxes = self.net.inboxes(to)?;
        let (reply, answer) = Reply::channel();
        let remote = SocketAddr::new(Ipv4Addr::new(203, 0, 113, 1).into(), 40_000);
        let key = operator().public();
        let asked = Inbound::Admin { from: Who::Operator, key, remote, bytes, reply };
        inboxes.messages.try_send(asked).ok()?;
        let answer = timeout(TIMEOUT, answer).await.ok()?.ok()?;
        codec::decode(&answer, ADMIN_FRAME_BYTES_MAX).ok()
    }

    fn node(&mut self) -> NodeId {
        self.rng.pick(&self.nodes)
    }

    fn act(&mut self) -> Act {
        let node = self.node();
        match self.rng.below(4) {
            0 => Act::Drain { node, drained: self.rng.chance(300_000) },
            1 => Act::TryNotices,
            _ => Act::Move { endpoint: www(), to: node },
        }
    }
}
