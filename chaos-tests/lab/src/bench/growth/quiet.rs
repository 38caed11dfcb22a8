//! An idle mesh in virtual time: real cores, a lossless network and a modelled log.
//!
//! Measures the cores' messages and CPU time. Deliberately absent: encryption, packets, consensus and
//! sensors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use stead::demo::lab_mesh::sample_site;
use stead_proto::codec;
use stead_proto::genesis::Genesis;
use stead_proto::id::{Name, NodeId};
use stead_proto::lease::BootId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::memory::{Memories, Memory};
use stead_proto::mesh::{Effect, Event, Mesh, Now, RaftFacts, Records, Start, Task, Uplink};
use stead_proto::outside::{ExternalCheck, ExternalCheckResult, Front};
use stead_proto::readiness::ReadyWhen;
use stead_proto::report::{GateSeen, ServiceSeen};
use stead_proto::roster::{Member, Role, Standing};
use stead_proto::sign::SecretKey;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};
use zeroize::Zeroizing;

const LEASE_MS: u32 = 350;
/// One-way latency.
const HOP: Span = Span::from_ms(1);
const HEARTBEAT: Span = Span::from_ms(250);
/// Time until leases are held and all nodes have exchanged reports.
const SETTLING: Span = Span::from_ms(10_000);
const LEADER: NodeId = NodeId(1);

/// What one node costs in a second, on average over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Cost {
    /// Messages sent: datagrams, and reports to each peer.
    pub messages_per_s: f64,
    /// Their bytes, before encryption.
    pub bytes_per_s: f64,
    /// CPU use of the protocol core, relative to one CPU.
    pub cpu_percent: f64,
}

/// Measures a mesh of this size for `time`.
///
/// # Errors
/// If the size is invalid, or no node serves at the end.
pub fn watch(voters: u8, learners: u8, time: Span) -> anyhow::Result<Cost> {
    let mut world = World::begin(voters, learners)?;
    world.run(SETTLING)?;
    (world.messages, world.bytes) = (0, 0);
    let before = processor_s();
    world.run(time)?;
    let cpu_s = processor_s() - before;
    if !world.served {
        bail!("no node serves in a mesh of {voters} voters and {learners} learners");
    }
    let seconds = Duration::from_nanos(time.as_ns()).as_secs_f64() * f64::from(voters + learners);
    let per_s = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX)) / seconds;
    Ok(Cost {
        messages_per_s: per_s(world.messages),
        bytes_per_s: per_s(world.bytes),
        cpu_percent: cpu_s / seconds * 100.0,
    })
}

struct World {
    now: Instant,
    state: State,
    nodes: BTreeMap<NodeId, Mesh>,
    queue: BinaryHeap<Reverse<(Instant, u64, NodeId)>>,
    events: BTreeMap<u64, Event>,
    number: u64,
    beat: Instant,
    messages: u64,
    bytes: u64,
    served: bool,
}

impl World {
    fn begin(voters: u8, learners: u8) -> anyhow::Result<Self> {
        let member = |number: u8| -> anyhow::Result<Member> {
            Ok(Member {
                id: NodeId(number.into()),
                name: format!("n{number}").parse()?,
                key: key(number).public(),
                role: if number <= voters { Role::Voter } else { Role::Learner },
                addresses: vec![SocketAddr::from((Ipv4Addr::new(198, 51, 100, number), 7832))],
                standing: Standing::Active,
            })
        };
        let members = (1..=voters + learners).map(member).collect::<anyhow::Result<Vec<_>>>()?;
        let site = sample_site(Ipv4Addr::new(192, 0, 2, 10).into(), LEASE_MS)?;
        let genesis = Genesis { nonce: [0; 16], members, operators: BTreeMap::new(), site };
        let now = Instant::from_ns(1_000_000_000_000);
        let state = State::begin(genesis.cluster()?, &genesis);
        let shared = Arc::new(state.clone());
        let mesh = |number: u8| {
            let start = Start {
                me: NodeId(number.into()),
                key: key(number),
                state: Arc::clone(&shared),
                records: Records::resume(None, BootId([1; 16]), 0, true, now),
                own: Memory { incarnation: 0, term: 1, durable: (1, 0), shared: 0 },
                incarnation: 1,
                memories: Memories::default(),
                stored_isolations: Vec::new(),
                election_timeout: Span::from_ms(1_000),
                seed: number.into(),
                gate: GateSeen { rung: "simulated".into(), slack_ms: 0, shortfalls: Vec::new() },
                uplink: Uplink::NoProbe,
                ready_when: ReadyWhen::default(),
                moved: false,
            };
            (NodeId(number.into()), Mesh::new(now, start))
        };
        let nodes = (1..=voters + learners).map(mesh).collect();
        let (queue, events) = (BinaryHeap::new(), BTreeMap::new());
        let mut world = Self {
            now,
            state,
            nodes,
            queue,
            events,
            number: 0,
            beat: now,
            messages: 0,
            bytes: 0,
            served: false,
        };
        let web: Name = "web".parse()?;
        for id in world.nodes.keys().copied().collect::<Vec<_>>() {
            world.at(now, id, Event::Service { name: web.clone(), seen: Some(ServiceSeen::Healthy) });
        }
        Ok(world)
    }

    fn at(&mut self, at: Instant, to: NodeId, event: Event) {
        self.number += 1;
        self.queue.push(Reverse((at, self.number, to)));
        self.events.insert(self.number, event);
    }

    fn run(&mut self, time: Span) -> anyhow::Result<()> {
        let end = self.now.after(time);
        loop {
            let timer = self.nodes.iter().map(|(id, mesh)| (mesh.deadline().max(self.now), *id)).min();
            let (due, whose) = timer.context("a mesh without nodes")?;
            let next = self.queue.peek().map_or(Instant::NEVER, |Reverse((at, ..))| *at);
            self.now = due.min(next).min(self.beat);
            if self.now >= end {
                self.now = end;
                return Ok(());
            }
            if self.now == self.beat {
                self.beat = self.now.after(HEARTBEAT);
                self.tell_raft();
            } else if due <= next {
                self.handle(whose, Event::Timer)?;
            } else if let Some(Reverse((_, number, to))) = self.queue.pop()
                && let Some(event) = self.events.remove(&number)
            {
                self.handle(to, event)?;
            }
        }
    }

    /// Gives every node a complete log and a heartbeat.
    fn tell_raft(&mut self) {
        let (voters, learners): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            self.nodes.keys().partition(|id| self.state.config.voters.contains(id));
        let last = (1, self.state.applied);
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            let facts = RaftFacts {
                term: 1,
                voted_for: LEADER,
                last,
                durable: last,
                leader: Some(LEADER),
                leading: id == LEADER,
                able: true,
                voters: voters.clone(),
                learners: learners.clone(),
                joint: false,
            };
            self.at(self.now, id, Event::Raft(facts));
            if id != LEADER {
                self.at(self.now, id, Event::LeaderHeard);
            }
        }
    }

    fn handle(&mut self, id: NodeId, event: Event) -> anyhow::Result<()> {
        let now = Now { at: self.now, unix_ms: self.now.as_ns() / 1_000_000 };
        let mut effects = Vec::new();
        if let Some(mesh) = self.nodes.get_mut(&id) {
            mesh.handle(now, event, &mut effects);
        }
        effects.into_iter().try_for_each(|effect| self.carry_out(id, effect))
    }

    fn carry_out(&mut self, id: NodeId, effect: Effect) -> anyhow::Result<()> {
        let arrival = self.now.after(HOP);
        match effect {
            Effect::Send { to, bytes } => {
                self.count(bytes.len());
                self.at(arrival, to, Event::Datagram { from: id, bytes });
            }
            Effect::Report(bytes) | Effect::ForwardReport(bytes) => {
                for to in self.nodes.keys().copied().filter(|to| *to != id).collect::<Vec<_>>() {
                    self.count(bytes.len());
                    self.at(arrival, to, Event::Report { from: id, at: None, bytes: bytes.clone() });
                }
            }
            Effect::Task(Task::Propose { ticket, command }) => {
                let command = codec::encode(&command, COMMAND_FRAME_BYTES_MAX)?;
                self.state.apply(self.state.applied + 1, &command);
                let state = Arc::new(self.state.clone());
                for to in self.nodes.keys().copied().collect::<Vec<_>>() {
                    self.at(arrival, to, Event::State(Arc::clone(&state)));
                }
                self.at(arrival, id, Event::Proposed { ticket, done: true });
            }
            Effect::Task(Task::Check(ExternalCheck::Ssh { node, .. })) => {
                self.at(
                    arrival,
                    id,
                    Event::Checked(ExternalCheckResult::Ssh { node, shown: None, at: None }),
                );
            }
            Effect::Task(Task::Check(ExternalCheck::Front { endpoint, holder, at, .. })) => {
                let sight = ExternalCheckResult::Front {
                    endpoint,
                    port: at.port(),
                    holder,
                    shown: Front::AsExpected,
                };
                self.at(arrival, id, Event::Checked(sight));
            }
            Effect::Task(Task::Check(ExternalCheck::Peer { .. })) => {
                bail!("a node suspects a peer in an idle mesh")
            }
            Effect::Serve { .. } => self.served = true,
            Effect::StopServing { .. } => self.served = false,
            Effect::Task(Task::Rejoin(_))
            | Effect::Isolate(_)
            | Effect::IsolateSelf
            | Effect::Task(Task::Rebuild | Task::Withdraw | Task::Campaign { .. }) => {
                bail!("unexpected effect in an idle mesh: {effect:?} from {id}")
            }
            Effect::Forward(_)
            | Effect::StoreRecords(_)
            | Effect::Extend { .. }
            | Effect::ResetDeadManTimer
            | Effect::Task(_) => {}
        }
        Ok(())
    }

    fn count(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += u64::try_from(bytes).unwrap_or(u64::MAX);
    }
}

fn key(number: u8) -> SecretKey {
    SecretKey::from_seed(&Zeroizing::new([number; 32]))
}

/// The CPU time of this thread.
fn processor_s() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0)).as_secs_f64()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn idle_traffic_grows_with_the_number_of_nodes() {
        let said = [(3, 0), (5, 0), (9, 0), (3, 10)]
            .map(|(voters, learners)| watch(voters, learners, Span::from_ms(2_000)).unwrap().bytes_per_s);
        assert!(said.is_sorted() && said.iter().all(|bytes| *bytes > 100.0), "{said:?}");
    }
}
