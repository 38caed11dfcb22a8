//! The operator: signs orders, gives them to some node, and remembers what he is told.

use super::fixtures::{operator, www};
use super::invariants::Judge;
use super::minds::Minds;
use super::net::Net;
use super::time::Time;
use crate::rng::Rng;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use stead_node::transport::{Inbound, Reply, Who};
use stead_proto::admin::{Answer, Request};
use stead_proto::codec;
use stead_proto::command::Command;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::{ADMIN_FRAME_BYTES_MAX, COMMAND_FRAME_BYTES_MAX};
use stead_proto::order::{Act, Order};
use tokio::time::{sleep, timeout};

/// How long he waits for an answer; an agent gives up before.
const PATIENCE: Duration = Duration::from_secs(30);

/// The operator.
pub struct Client {
    /// Which mesh is his.
    pub cluster: ClusterId,
    /// Whom he knows to be there.
    pub nodes: Vec<NodeId>,
    /// What they show him.
    pub minds: Minds,
    /// The way to them.
    pub net: Net,
    /// True time.
    pub time: Time,
    /// Who is told what he was told.
    pub judge: Judge,
    /// What he does next.
    pub rng: Rng,
}

impl Client {
    /// Gives orders for ever, the next one at most `pause_ms` after an answer.
    pub async fn run(mut self, pause_ms: u64) {
        loop {
            sleep(Duration::from_millis(self.rng.between(1, pause_ms))).await;
            self.look_around();
            self.order().await;
        }
    }

    /// Learns who is there now.
    pub fn look_around(&mut self) {
        if let Some((state, _)) = self.minds.newest() {
            self.nodes = state.members.keys().copied().collect();
        }
    }

    /// Gives one order; says whether he was told that it is in the log.
    pub async fn order(&mut self) -> bool {
        let act = self.act();
        self.give(act).await
    }

    /// Orders a move; says the same. Unlike others, that leaves somebody to serve.
    pub async fn order_move(&mut self) -> bool {
        let to = self.node();
        self.give(Act::Move { endpoint: www(), to }).await
    }

    /// Gives this one.
    pub async fn give(&mut self, act: Act) -> bool {
        let order = Order { serial: 1_800_000_000_000_000 + self.time.ms() * 1_000, act };
        let signed = operator().sign(self.cluster, &order).expect("his orders are short");
        let command = codec::encode(&Command::Order(signed.clone()), COMMAND_FRAME_BYTES_MAX)
            .expect("his orders are short");
        let request =
            codec::encode(&Request::Submit(signed), COMMAND_FRAME_BYTES_MAX).expect("his orders are short");
        let to = self.node();
        // Told anything else, or nothing, he assumes nothing.
        let Some(Answer::Committed { index, .. }) = self.ask(to, request).await else { return false };
        self.judge.acked(index, &command);
        true
    }

    async fn ask(&self, to: NodeId, bytes: Vec<u8>) -> Option<Answer> {
        let inboxes = self.net.inboxes(to)?;
        let (reply, answer) = Reply::channel();
        let remote = SocketAddr::new(Ipv4Addr::new(203, 0, 113, 1).into(), 40_000);
        let key = operator().public();
        let asked = Inbound::Admin { from: Who::Operator, key, remote, bytes, reply };
        inboxes.messages.try_send(asked).ok()?;
        let answer = timeout(PATIENCE, answer).await.ok()?.ok()?;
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
