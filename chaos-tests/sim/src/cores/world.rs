//! The servers and the event queue of one run.
//!
//! **Invariant.** The seed determines everything. Events are ordered by time and sequence number, timers by
//! node.

use super::companions::Companions;
use super::features::Features;
use super::host::Host;
use super::invariants::Checker;
use crate::lease_search::host::Clock;
use crate::mesh::fixtures::genesis;
use crate::mesh::outcome::Outcome;
use crate::mesh::step_log::StepLog;
use crate::mesh::swarm::FaultCounts;
use crate::mesh::swarm::{Fault, HostFault, LinkQuality, Plan};
use crate::releases::Releases;
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stead_proto::codec;
use stead_proto::command::Command;
use stead_proto::features::notify::Notification;
use stead_proto::genesis::Genesis;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::{Effect, Event};
use stead_proto::state::State;

const MS: u64 = 1_000_000;

#[derive(Debug)]
pub struct World {
    pub plan: Plan,
    pub features: Features,
    pub(super) companions: Companions,
    /// True time, in ns.
    pub now: u64,
    pub hosts: BTreeMap<NodeId, Host>,
    /// Second machines with the disk of one of them.
    pub(super) spares: BTreeMap<NodeId, SecondMachine>,
    /// Directed links that are cut.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    pub link_quality: LinkQuality,
    /// The committed state.
    pub state: Arc<State>,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// Nodes that are or were compromised. Never more than the mesh tolerates.
    pub liars: BTreeSet<NodeId>,
    /// The one that falsifies what it sends.
    pub(super) liar: Option<super::lies::Liar>,
    pub checker: Checker,
    /// Whether a restart prolongs the leases, instead of handing them over.
    pub(crate) restarts_keep_leases: bool,
    /// Whether the site gets rule P19.
    pub(super) has_last_server: bool,
    /// What has reached the operator, until somebody takes it from here.
    pub(crate) notifications: Vec<Notification>,
    /// Faults injected so far.
    pub injected: FaultCounts,
    /// Active faults and their end times.
    pub(super) troubles: BTreeMap<Trouble, u64>,
    /// The nodes that a peer has rejected as leader at some time.
    pub(super) once_rejected: BTreeSet<NodeId>,
    pub(super) rng: Rng,
    /// Empty, and kept for its capacity.
    pub(super) effects: Vec<Effect>,
    queue: BTreeMap<(u64, u64), Box<SimEvent>>,
    number: u64,
}

/// A leader or candidate in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub node: NodeId,
    /// The agent's start number.
    pub life: u64,
    pub term: u64,
}

/// A temporary fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// Links are cut.
    Links,
    /// The network is slow or lossy.
    LinkQuality,
    /// An agent is down.
    Down(NodeId),
    /// A host fault.
    Host(HostFault, NodeId),
}

/// The machine of a node that has not joined.
#[derive(Debug)]
pub(super) struct SecondMachine {
    pub(super) host: Host,
    /// The server whose network it shares.
    pub(super) beside: NodeId,
    /// Peers connected to this machine instead of the first.
    pub(super) peers: BTreeSet<NodeId>,
    /// When each peer was last connected to the first machine.
    pub(super) apart: BTreeMap<NodeId, u64>,
    /// When it starts, or has started.
    pub(super) starts_ns: u64,
    /// Whether it has announced that it will join, which makes the other machine outdated.
    pub(super) announced: bool,
}

/// A queued event.
#[derive(Debug)]
pub enum SimEvent {
    /// A message arrives.
    Message { to: NodeId, event: Event },
    /// A local event for one agent process.
    Inner { node: NodeId, life: u64, event: Event },
    /// An agent that is still shutting down is killed.
    Exit { node: NodeId, life: u64 },
    /// Entries reach a state machine.
    Applied { node: NodeId, state: Arc<State> },
    /// A leader sends a heartbeat.
    Beat(Leadership),
    /// A candidate counts its votes.
    Count(Leadership),
    /// A proposal completes its round trip.
    Proposal(Leadership, u64, Box<Command>),
    /// A membership change completes its round trip.
    Members(Leadership, BTreeSet<NodeId>, BTreeSet<NodeId>),
    /// The models beside the cores take a step.
    Companions,
    /// The next fault is due.
    Strike,
    /// A fault may end.
    Over(Trouble),
    /// The next operator command is due.
    Order,
    /// An attacker sends a false accusation with this node's key.
    FalseAccusation(NodeId),
    /// An event for the second machine of a node.
    SecondMachine {
        node: NodeId,
        /// `None` is a periodic tick.
        event: Option<Event>,
    },
}

impl World {
    /// Draws a plan and a site, and starts all agents.
    #[must_use]
    pub fn new(seed: u64, step_log: StepLog) -> Self {
        let rng = &mut Rng::new(seed);
        let plan = Plan::draw(rng, Releases::of_seed(seed), Fault::applies_to_cores);
        let mut world = Self::found(&genesis(&plan), plan, rng, step_log);
        for id in world.hosts.keys().copied().collect::<Vec<_>>() {
            world.start(id);
        }
        world.features = Features::draw(rng);
        world.checker.log_step(|| format!("{:?}", world.features));
        if world.features != Features::default() {
            world.step_companions();
        }
        world
    }

    /// The servers of a new mesh. No agent runs yet.
    pub(crate) fn found(genesis: &Genesis, plan: Plan, rng: &mut Rng, step_log: StepLog) -> Self {
        let state =
            Arc::new(State::begin(genesis.cluster().expect("the value is within its size limit"), genesis));
        let host = |(id, rate): (NodeId, &u64)| {
            let clock = Clock { rate: *rate, since: 0, base: (7_200 + id.0 * 7) * 1_000 * MS };
            (id, Host::new(id, clock, state.clone()))
        };
        let hosts = (1..).map(NodeId).zip(&plan.rates).map(host).collect();
        let world = Self {
            features: Features::default(),
            companions: Companions::default(),
            now: 0,
            hosts,
            spares: BTreeMap::new(),
            cut: BTreeSet::new(),
            link_quality: plan.fair,
            voters: state.config.voters.clone(),
            learners: BTreeSet::new(),
            liars: BTreeSet::new(),
            liar: None,
            state,
            checker: Checker::new(step_log),
            restarts_keep_leases: false,
            has_last_server: false,
            notifications: Vec::new(),
            injected: FaultCounts::default(),
            troubles: BTreeMap::new(),
            once_rejected: BTreeSet::new(),
            rng: Rng::new(rng.bits()),
            effects: Vec::new(),
            queue: BTreeMap::new(),
            number: 0,
            plan,
        };
        world.checker.log_step(|| format!("{:?}", world.plan));
        world
    }

    /// Runs until the true instant `end`, or until an invariant is violated.
    pub fn run(&mut self, end: u64) {
        while self.checker.violation.is_none() {
            let timers = self.hosts.values().filter_map(|host| Some((host.awake()?.wakes_ns, host.id)));
            let (timer, node) = timers.min().unwrap_or((u64::MAX, NodeId(0)));
            let next = self.queue.first_key_value().map_or(u64::MAX, |((at, _), _)| *at);
            if timer.min(next) > end {
                self.now = end;
                self.checker.tick(end);
                return;
            }
            self.now = self.now.max(timer.min(next));
            self.checker.tick(self.now);
            if timer < next {
                self.handle(node, Event::Timer);
            } else if let Some((_, what)) = self.queue.pop_first() {
                self.happen(*what);
            }
        }
    }

    #[must_use]
    pub fn outcome(&self, seed: u64) -> Outcome {
        let faults = self.injected.faults.iter().map(|(fault, times)| (fault.name().to_owned(), *times));
        Outcome {
            seed,
            trace: self.checker.trace.to_string(),
            simulated_ms: self.now / MS,
            faults: faults.collect(),
            link_faults: self.injected.links,
            leaders: self.checker.leaders,
            takeovers: self.checker.takeovers(),
            entries: self.state.applied,
            acked: self.checker.acked,
            isolated: self.checker.isolated(),
            violation: self.checker.violation.as_ref().map(ToString::to_string),
        }
    }

    pub(super) fn after(&mut self, span: u64, what: SimEvent) {
        self.number += 1;
        self.queue.insert((self.now + span, self.number), what.into());
    }

    fn happen(&mut self, what: SimEvent) {
        match what {
            SimEvent::Message { to, event } => self.handle(to, event),
            SimEvent::Inner { node, life, event } => {
                if self
                    .hosts
                    .get(&node)
                    .and_then(|host| host.agent.as_ref())
                    .is_some_and(|agent| agent.life == life)
                {
                    self.handle(node, event);
                }
            }
            SimEvent::Exit { node, life } => self.end_agent(node, |agent| agent.life == life),
            SimEvent::Applied { node, state } => self.apply(node, state),
            SimEvent::Beat(leadership) => self.beat(leadership),
            SimEvent::Count(leadership) => self.count(leadership),
            SimEvent::Proposal(leadership, proposal, command) => {
                let done = self.commit(leadership, &encoded(&command));
                let Leadership { node, life, .. } = leadership;
                self.after(0, SimEvent::Inner { node, life, event: Event::Proposed { proposal, done } });
            }
            SimEvent::Members(leadership, voters, learners) => self.follow(leadership, voters, learners),
            SimEvent::Companions => self.step_companions(),
            SimEvent::Strike => self.inject(),
            SimEvent::Over(trouble) => self.pass(trouble),
            SimEvent::Order => self.submit_random_command(),
            SimEvent::FalseAccusation(node) => self.accuse_falsely(node),
            SimEvent::SecondMachine { node, event: Some(event) } => self.tell_spare(node, event),
            SimEvent::SecondMachine { node, event: None } => self.tend_spare(node),
        }
    }
}

/// Encodes a command as a log entry.
pub(super) fn encoded(command: &Command) -> Vec<u8> {
    codec::encode(command, COMMAND_FRAME_BYTES_MAX).expect("what a core proposes fits its frame")
}
