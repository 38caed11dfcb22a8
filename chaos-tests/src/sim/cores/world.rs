//! All servers of one run, and what happens to them in the order of time.
//!
//! **Invariant.** Everything follows from the seed: one queue, ordered by time and then by number, and timers in the order of
//! the nodes.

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

/// All servers, and what lies between them.
#[derive(Debug)]
pub struct World {
    /// What the run is made of.
    pub plan: Plan,
    /// True time, in ns.
    pub now: u64,
    /// The servers.
    pub hosts: BTreeMap<NodeId, Host>,
    /// Second machines with the disk of one of them.
    pub(super) spares: BTreeMap<NodeId, Spare>,
    /// Directed links that carry nothing.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// How packets fare.
    pub weather: Weather,
    /// What is committed.
    pub state: Arc<State>,
    /// Who votes in consensus.
    pub voters: BTreeSet<NodeId>,
    /// Who follows in it.
    pub learners: BTreeSet<NodeId>,
    /// Who is, or was, in strange hands: never more than the others can bear.
    pub liars: BTreeSet<NodeId>,
    /// The rules.
    pub judge: Judge,
    /// What went wrong.
    pub struck: Struck,
    /// What is wrong, and until when.
    pub(super) troubles: BTreeMap<Trouble, u64>,
    pub(super) rng: Rng,
    queue: BTreeMap<(u64, u64), Happening>,
    number: u64,
}

/// Who leads, in which life and term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reign {
    /// The leader, or the candidate.
    pub node: NodeId,
    /// Which of its agents.
    pub life: u64,
    /// Its term.
    pub term: u64,
}

/// What is wrong for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// Links are cut.
    Links,
    /// The weather is bad.
    Weather,
    /// An agent is down.
    Down(NodeId),
    /// Something ails a server.
    Ail(Ailment, NodeId),
}

/// The machine that does not take part.
#[derive(Debug)]
pub(super) struct Spare {
    pub(super) host: Host,
    /// The server on whose network it is.
    pub(super) beside: NodeId,
    /// Who is connected with it, and not with the other machine.
    pub(super) peers: BTreeSet<NodeId>,
    /// When each of the others was connected with the other machine last.
    pub(super) apart: BTreeMap<NodeId, u64>,
    /// When it starts, or has started.
    pub(super) starts_ns: u64,
    /// Whether it has told the others that it takes part soon: from then on the other machine is outdated.
    pub(super) announced: bool,
}

/// Something that is due.
#[derive(Debug)]
pub enum Happening {
    /// Something comes in over the network.
    Word {
        /// To whom.
        to: NodeId,
        /// What.
        event: Event,
    },
    /// An agent hears of something on its own server.
    Inner {
        /// Whose.
        node: NodeId,
        /// Which agent.
        life: u64,
        /// What.
        event: Event,
    },
    /// Entries reach a state machine.
    Applied {
        /// Whose.
        node: NodeId,
        /// What they lead to.
        state: Arc<State>,
    },
    /// A leader says that it is there.
    Beat(Reign),
    /// A candidate counts its votes.
    Count(Reign),
    /// A proposal has been to the others and back.
    Proposal(Reign, u64, Box<Command>),
    /// A change of members has.
    Members(Reign, BTreeSet<NodeId>, BTreeSet<NodeId>),
    /// Something goes wrong.
    Strike,
    /// Something may be over.
    Over(Trouble),
    /// The operator wants something.
    Order,
    /// Somebody with this node's key accuses another one.
    Slander(NodeId),
    /// The second machine of a node hears something, or looks around.
    Spare {
        /// Whose.
        node: NodeId,
        /// What, if anything.
        event: Option<Event>,
    },
}

impl World {
    /// The run of these random numbers, with every agent started.
    #[must_use]
    pub fn new(rng: &mut Rng, story: Story) -> Self {
        let plan = Plan::draw(rng, Fault::strikes_cores);
        let genesis = genesis(&plan);
        let state = Arc::new(State::begin(genesis.cluster().expect("it is short"), &genesis));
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

    /// Lets everything happen until the true instant `end`, or until a rule is broken.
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

    /// What it came to.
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

/// As it stands in the log.
pub(super) fn encoded(command: &Command) -> Vec<u8> {
    codec::encode(command, COMMAND_FRAME_BYTES_MAX).expect("what a core proposes fits its frame")
}
