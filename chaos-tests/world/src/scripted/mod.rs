//! Surroundings that a test controls through their fields: a network with a fixed delay, one shared log in place of Raft,
//! and virtual time.
//!
//! **Invariant.** After every event, at most one gate is open.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod log;
mod network;
mod outside;
mod surroundings;

pub use network::{Falsify, Network};
pub use outside::{Access, Outside};

use crate::effects::carry_out;
use crate::fixtures::{genesis, web};
use crate::server::{Decided, Launch, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::genesis::Genesis;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::lease::BootId;
use stead_proto::mesh::{Event, Mesh, Now, Records, Uplink};
use stead_proto::readiness::ReadyWhen;
use stead_proto::report::ServiceSeen;
use stead_proto::seed::Seed;
use stead_proto::time::{Instant, Span};

pub const LEASE_MS: u32 = 350;
/// How long a packet takes.
pub const HOP: Span = Span::from_ms(1);
const HEARTBEAT: Span = Span::from_ms(250);

#[derive(Default)]
pub struct Node {
    /// `None` while its agent is down.
    pub mesh: Option<Mesh>,
    pub records: Option<Records>,
    pub store: Store,
    pub decided: Decided,
    pub applied: usize,
    pub healthy: bool,
    /// The term of its vote.
    pub term: u64,
    /// Its vote, if that is not for the leader.
    pub voted_for: Option<NodeId>,
    /// When the kernel's gate closes.
    pub gate: Instant,
    pub seed: Option<Seed>,
    /// Total time that its history covers.
    pub seen_ms: u64,
    /// Total outage time in its history.
    pub unserved_ms: u64,
    /// Total time of peer silence in its history.
    pub silent_ms: u64,
    /// The gate slack that it reports from its next boot on.
    pub slack_ms: u32,
    /// The mesh version that it reads, and when it declares that.
    pub ready_when: ReadyWhen,
    /// Whether its next boot is on another machine than the last one.
    pub moved: bool,
}

pub struct World {
    pub now: Instant,
    pub cluster: ClusterId,
    pub genesis: Genesis,
    pub nodes: BTreeMap<NodeId, Node>,
    /// Each event with its receiver, by time and then by the order in which they were queued.
    pub queue: BTreeMap<(Instant, u64), (NodeId, Event)>,
    sequence: u64,
    pub uplink: Uplink,
    pub log: Vec<Vec<u8>>,
    pub leader: Option<NodeId>,
    /// Whether the leader has lost its majority.
    pub powerless: bool,
    /// Whether a change of voters was left half done.
    pub joint: bool,
    /// The nodes that the leader has taken out of Raft.
    outside_raft: BTreeSet<NodeId>,
    /// The peer terms that a leader has accepted.
    pub admitted: Vec<u64>,
    /// Nodes that drop their proposals.
    pub censors: BTreeSet<NodeId>,
    /// Nodes that apply no new entries.
    pub lagging: BTreeSet<NodeId>,
    /// Nodes with a wrong state digest.
    pub diverged: BTreeSet<NodeId>,
    pub net: Network,
    pub outside: Outside,
}

impl World {
    /// A new mesh. It raises its version to the newest within its first moments.
    #[must_use]
    pub fn start(nodes: u64) -> Self {
        Self::start_at(nodes, MeshVersion::NEWEST)
    }

    /// A new mesh of a release whose newest version is `version`.
    #[must_use]
    pub fn start_at(nodes: u64, version: MeshVersion) -> Self {
        // Tests simulate hours, and real signatures would dominate the run time. Signing has its own tests.
        stead_proto::sign::mock::switch_on();
        Self::found(genesis(nodes, LEASE_MS), version)
    }

    /// Like [`World::start_at`], for any genesis. Signatures are real, unless the process has switched them off.
    #[must_use]
    pub fn found(genesis: Genesis, version: MeshVersion) -> Self {
        let members: Vec<NodeId> = genesis.members.iter().map(|member| member.id).collect();
        let mut world = Self {
            now: Instant::from_ns(1_000_000_000_000),
            cluster: genesis.cluster().unwrap(),
            genesis,
            nodes: BTreeMap::new(),
            queue: BTreeMap::new(),
            sequence: 0,
            uplink: Uplink::NoProbe,
            log: Vec::new(),
            leader: Some(NodeId(1)),
            powerless: false,
            joint: false,
            outside_raft: BTreeSet::new(),
            admitted: Vec::new(),
            censors: BTreeSet::new(),
            lagging: BTreeSet::new(),
            diverged: BTreeSet::new(),
            net: Network::default(),
            outside: Outside::default(),
        };
        for id in members {
            world.install(id, None, version);
        }
        world
    }

    /// The very first start of a node.
    pub fn join(&mut self, id: NodeId, seed: Option<Seed>) {
        self.install(id, seed, MeshVersion::NEWEST);
    }

    fn install(&mut self, id: NodeId, seed: Option<Seed>, version_max: MeshVersion) {
        let ready_when = if version_max == MeshVersion::NEWEST {
            ReadyWhen::default()
        } else {
            ReadyWhen { version_max, up_for: Span::ZERO }
        };
        self.nodes.insert(id, Node { healthy: true, term: 1, ready_when, seed, ..Node::default() });
        self.boot(id);
    }

    /// Starts an agent, in place of one that runs.
    pub fn boot(&mut self, id: NodeId) {
        let state = Arc::new(self.state_at(self.nodes[&id].applied));
        let (now, uplink) = (self.now, self.uplink.clone());
        let node = self.node(id);
        node.decided = Decided::default();
        node.mesh = Some(node.store.launch(Launch {
            node: id,
            now,
            boot: BootId([1; 16]),
            tmpfs: node.records.clone(),
            state: node.seed.as_ref().map_or(state.clone(), |seed| seed.view(state)),
            term: 1,
            durable: node.last_entry(),
            election_timeout: Span::from_ms(1_000),
            seed: id.0,
            slack_ms: node.slack_ms,
            uplink,
            ready_when: node.ready_when,
            moved: node.moved,
        }));
        self.service(id, self.nodes[&id].healthy);
        self.tell_raft();
        self.push(now, id, Event::Timer);
    }

    pub fn crash(&mut self, id: NodeId) {
        self.node(id).mesh = None;
        self.leader.take_if(|leader| *leader == id);
        self.tell_raft();
    }

    /// Delivers the result of a health check.
    pub fn service(&mut self, id: NodeId, healthy: bool) {
        self.node(id).healthy = healthy;
        let seen = if healthy { ServiceSeen::Healthy } else { ServiceSeen::Down("test".into()) };
        self.push(self.now, id, Event::Service { name: web(), seen: Some(seen) });
    }

    pub fn push(&mut self, at: Instant, to: NodeId, event: Event) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), (to, event));
    }

    pub fn run_ms(&mut self, ms: u64) {
        let end = self.now.after(Span::from_ms(ms));
        let mut beat = self.now;
        while self.now < end {
            if self.now >= beat {
                self.tell_raft();
                beat = self.now.after(HEARTBEAT);
            }
            self.step(end.min(beat));
        }
    }

    /// Delivers the next event or timer, or advances to `end` if none comes before.
    pub fn step(&mut self, end: Instant) {
        let timers = self
            .nodes
            .iter()
            .filter_map(|(id, node)| Some((node.mesh.as_ref()?.deadline().max(self.now), *id)));
        let (timer, owner) = timers.min().unwrap_or((Instant::NEVER, NodeId(0)));
        let event = self.queue.first_key_value().map_or(Instant::NEVER, |((at, _), _)| *at);
        if timer.min(event) >= end {
            self.now = end;
            return;
        }
        self.now = self.now.max(timer.min(event));
        if timer < event {
            self.handle(owner, Event::Timer);
        } else if let Some((_, (to, event))) = self.queue.pop_first() {
            self.handle(to, event);
        }
        let open = self.nodes.values().filter(|node| node.gate > self.now);
        assert!(open.count() <= 1, "{:?} at once at {:?}", self.holders(), self.now);
    }

    /// Delivers an event at once, if the agent runs.
    pub fn handle(&mut self, id: NodeId, event: Event) {
        let now = Now { at: self.now, unix_ms: self.now.as_ns() / 1_000_000 };
        let Some(mesh) = self.nodes.get_mut(&id).and_then(|node| node.mesh.as_mut()) else { return };
        let mut effects = Vec::new();
        mesh.handle(now, event, &mut effects);
        for effect in effects {
            carry_out(self, id, effect);
        }
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    #[must_use]
    pub fn holders(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, node)| node.gate > self.now).map(|(id, _)| *id).collect()
    }

    /// Runs until a node other than `not` serves. Returns that node and the elapsed milliseconds.
    pub fn until_served(&mut self, not: Option<NodeId>, within_ms: u64) -> (NodeId, u64) {
        let start = self.now;
        for _ in 0..within_ms {
            if let Some(holder) = self.holders().first().filter(|holder| Some(**holder) != not) {
                return (*holder, self.now.since(start).as_ms());
            }
            self.run_ms(1);
        }
        panic!("no node serves after {within_ms} ms: {:#?}", self.explain());
    }

    /// One line for each node, for the message of a failed test.
    #[must_use]
    pub fn explain(&self) -> Vec<String> {
        let now = Now { at: self.now, unix_ms: 0 };
        let status = |(id, node): (&NodeId, &Node)| {
            let Some(mesh) = &node.mesh else { return format!("{id} down") };
            let status = mesh.status(now, "test");
            format!("{id}: {:?} {:?} plans {:?}", status.waiting, status.endpoints, status.state.plans)
        };
        self.nodes.iter().map(status).collect()
    }

    fn others(&self, id: NodeId) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|other| *other != id).collect()
    }
}
