//! The servers and the event queue of one run.
//!
//! **Invariant.** The seed determines everything. Events are ordered by time and sequence number, timers by
//! node.

use super::host::Host;
use super::judge::Judge;
use crate::lease_search::host::Clock;
use crate::rng::Rng;
use crate::vopr::faults::Struck;
use crate::vopr::fixtures::genesis;
use crate::vopr::outcome::Outcome;
use crate::vopr::story::Story;
use crate::vopr::swarm::{Ailment, Fault, Plan, Weather};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stead_proto::codec;
use stead_proto::command::Command;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use stead_proto::state::State;

const MS: u64 = 1_000_000;

#[derive(Debug)]
pub struct World {
    pub plan: Plan,
    /// True time, in ns.
    pub now: u64,
    pub hosts: BTreeMap<NodeId, Host>,
    /// Second machines with the disk of one of them.
    pub(super) spares: BTreeMap<NodeId, Spare>,
    /// Directed links that are cut.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    pub weather: Weather,
    /// The committed state.
    pub state: Arc<State>,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// Nodes that are or were compromised. Never more than the mesh tolerates.
    pub liars: BTreeSet<NodeId>,
    pub judge: Judge,
    /// Faults injected so far.
    pub struck: Struck,
    /// Active faults and their end times.
    pub(super) troubles: BTreeMap<Trouble, u64>,
    pub(super) rng: Rng,
    queue: BTreeMap<(u64, u64), Happening>,
    number: u64,
}

/// A leader or candidate in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reign {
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
    Weather,
    /// An agent is down.
    Down(NodeId),
    /// A host fault.
    Ail(Ailment, NodeId),
}

/// The machine of a node that has not joined.
#[derive(Debug)]
pub(super) struct Spare {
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
pub enum Happening {
    /// A message arrives.
    Word { to: NodeId, event: Event },
    /// A local event for one agent process.
    Inner { node: NodeId, life: u64, event: Event },
    /// Entries reach a state machine.
    Applied { node: NodeId, state: Arc<State> },
    /// A leader sends a heartbeat.
    Beat(Reign),
    /// A candidate counts its votes.
    Count(Reign),
    /// A proposal completes its round trip.
    Proposal(Reign, u64, Box<Command>),
    /// A membership change completes its round trip.
    Members(Reign, BTreeSet<NodeId>, BTreeSet<NodeId>),
    /// The next fault is due.
    Strike,
    /// A fault may end.
    Over(Trouble),
    /// The next operator command is due.
    Order,
    /// An attacker sends a false accusation with this node's key.
    Slander(NodeId),
    /// An event for the second machine of a node.
    Spare {
        node: NodeId,
        /// `None` is a periodic tick.
        event: Option<Event>,
    },
}

impl World {
    /// Draws a plan and starts all agents.
    #[must_use]
    pub fn new(rng: &mut Rng, story: Story) -> Self {
        let plan = Plan::draw(rng, Fault::strikes_cores);
        let genesis = genesis(&plan);
        let state =
            Arc::new(State::begin(genesis.cluster().expect("the value is within its size limit"), &genesis));
        let host = |(id, rate): (NodeId, &u64)| {
            let clock = Clock { rate: *rate, since: 0, base: (7_200 + id.0 * 7) * 1_000 * MS };
            (id, Host::new(id, clock, state.clone()))
        };
        let hosts = (1..).map(NodeId).zip(&plan.rates).map(host).collect();
        let mut world = Self {
            now: 0,
            hosts,
            spares: BTreeMap::new(),
            cut: BTreeSet::new(),
            weather: plan.fair,
            voters: state.config.voters.clone(),
            learners: BTreeSet::new(),
            liars: BTreeSet::new(),
            state,
            judge: Judge::new(story),
            struck: Struck::default(),
            troubles: BTreeMap::new(),
            rng: Rng::new(rng.bits()),
            queue: BTreeMap::new(),
            number: 0,
            plan,
        };
        world.judge.tell(|| format!("{:?}", world.plan));
        for id in world.hosts.keys().copied().collect::<Vec<_>>() {
            world.start(id);
        }
        world
    }

    /// Runs until the true instant `end`, or until an invariant is violated.
    pub fn run(&mut self, end: u64) {
        while self.judge.violation.is_none() {
            let timers = self.hosts.values().filter_map(|host| Some((host.awake()?.wakes_ns, host.id)));
            let (timer, node) = timers.min().unwrap_or((u64::MAX, NodeId(0)));
            let next = self.queue.first_key_value().map_or(u64::MAX, |((at, _), _)| *at);
            if timer.min(next) > end {
                self.now = end;
                self.judge.tick(end);
                return;
            }
            self.now = self.now.max(timer.min(next));
            self.judge.tick(self.now);
            if timer < next {
                self.handle(node, Event::Timer);
            } else if let Some((_, what)) = self.queue.pop_first() {
                self.happen(what);
            }
        }
    }

    #[must_use]
    pub fn outcome(&self, seed: u64) -> Outcome {
        let faults = self.struck.faults.iter().map(|(fault, times)| (fault.name().to_owned(), *times));
        Outcome {
            seed,
            trace: self.judge.trace.to_string(),
            simulated_ms: self.now / MS,
            faults: faults.collect(),
            link_faults: self.struck.links,
            leaders: self.judge.leaders,
            takeovers: self.judge.takeovers(),
            entries: self.state.applied,
            acked: self.judge.acked,
            isolated: self.judge.isolated(),
            violation: self.judge.violation.as_ref().map(ToString::to_string),
        }
    }

    pub(super) fn after(&mut self, span: u64, what: Happening) {
        self.number += 1;
        self.queue.insert((self.now + span, self.number), what);
    }

    fn happen(&mut self, what: Happening) {
        match what {
            Happening::Word { to, event } => self.handle(to, event),
            Happening::Inner { node, life, event } => {
                if self
                    .hosts
                    .get(&node)
                    .and_then(|host| host.agent.as_ref())
                    .is_some_and(|it| it.life == life)
                {
                    self.handle(node, event);
                }
            }
            Happening::Applied { node, state } => self.apply(node, state),
            Happening::Beat(reign) => self.beat(reign),
            Happening::Count(reign) => self.count(reign),
            Happening::Proposal(reign, ticket, command) => {
                let done = self.commit(reign, &encoded(&command));
                let Reign { node, life, .. } = reign;
                self.after(0, Happening::Inner { node, life, event: Event::Proposed { ticket, done } });
            }
            Happening::Members(reign, voters, learners) => self.follow(reign, voters, learners),
            Happening::Strike => self.strike(),
            Happening::Over(trouble) => self.pass(trouble),
            Happening::Order => self.order_something(),
            Happening::Slander(node) => self.slander(node),
            Happening::Spare { node, event: Some(event) } => self.tell_spare(node, event),
            Happening::Spare { node, event: None } => self.tend_spare(node),
        }
    }
}

/// Encodes a command as a log entry.
pub(super) fn encoded(command: &Command) -> Vec<u8> {
    codec::encode(command, COMMAND_FRAME_BYTES_MAX).expect("what a core proposes fits its frame")
}
