//! Delivers events to the cores and executes their effects.

use super::host::{Agent, Host};
use super::recovery::shop;
use super::world::{Leadership, SimEvent, World};
use crate::mesh::fixtures;
use crate::mesh::fixtures::{key, web, www};
use crate::mesh::swarm::Attack;
use std::sync::Arc;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Effect, Event, Task};
use stead_proto::outside::{ExternalCheck, ExternalCheckResult, Front, HostKey, Ssh};
use stead_proto::report::{NodeFault, ServiceSeen};
use stead_proto::state::State;
use stead_proto::time::Span;

const MS: u64 = 1_000_000;
/// The host key of the unknown host at a server's former address.
const UNKNOWN_HOST_KEY: HostKey = HostKey([0xee; 32]);
/// The idle timeout of a connection, and the duration of a fence or notification, in ns.
const SECOND: u64 = 1_000 * MS;

impl World {
    /// Applies committed entries on a node.
    pub(super) fn apply(&mut self, node: NodeId, state: Arc<State>) {
        let Some(host) = self.hosts.get_mut(&node) else { return };
        if host.agent.is_some() && host.disk.state.applied < state.applied {
            host.disk.state = state.clone();
            self.handle(node, Event::State(state));
        }
    }

    /// Starts an agent, unless one is running.
    pub(crate) fn start(&mut self, node: NodeId) {
        let (now, seed) = (self.now, self.rng.bits());
        let timeout = Span::from_ns(self.election_ns());
        let Some(host) = self.hosts.get_mut(&node).filter(|host| host.agent.is_none()) else { return };
        host.start(now, key(node.0), timeout, seed);
        let (healthy, attack, unix_ms) = (host.faults.healthy, host.faults.attack, host.now(now).unix_ms);
        self.checker.log_step(|| format!("{node} starts"));
        self.probe(node, healthy);
        self.tell_refused(node);
        self.tell_full(node);
        if attack == Some(Attack::Flood) {
            self.handle(node, Event::Traffic { seen: Box::new(fixtures::flood(unix_ms)), urgent: true });
        }
        for peer in self.hosts.keys().copied().filter(|peer| *peer != node).collect::<Vec<_>>() {
            self.connect(node, peer);
        }
    }

    /// Delivers a health check result.
    pub(super) fn probe(&mut self, node: NodeId, healthy: bool) {
        let seen = if healthy { ServiceSeen::Healthy } else { ServiceSeen::Down("it was told to be".into()) };
        self.handle(node, Event::Service { name: web(), seen: Some(seen) });
    }

    /// Reports whether the kernel accepts the site's addresses.
    pub(super) fn tell_refused(&mut self, node: NodeId) {
        let refuses = self.hosts.get(&node).is_some_and(|host| host.faults.refuses);
        for endpoint in [www(), shop()] {
            let text = refuses.then(|| "the kernel refuses the address".into());
            self.handle(node, Event::Trouble { endpoint, text });
        }
    }

    /// Reports whether the disk is full.
    pub(super) fn tell_full(&mut self, node: NodeId) {
        let on = self.hosts.get(&node).is_some_and(|host| host.disk.full);
        self.handle(node, Event::Unwell { what: NodeFault::DiskFull, on });
    }

    /// Delivers an event and executes its effects. Events for a paused agent are queued.
    pub(crate) fn handle(&mut self, node: NodeId, event: Event) {
        let Some(host) = self.hosts.get_mut(&node) else { return };
        let (now, clock) = (host.now(self.now), host.clock);
        let Some(agent) = host.agent.as_mut() else { return };
        if let Some((_, waiting)) = &mut agent.still {
            return waiting.push(event);
        }
        let mut wanted = std::mem::take(&mut self.effects);
        agent.mesh.handle(now, event, &mut wanted);
        // Timers fire late. This also keeps a timer that is always due from stalling virtual time.
        let due = clock.to_true_time(agent.mesh.deadline()).max(self.now);
        agent.wakes_ns = due.saturating_add(self.rng.between(50_000, MS));
        for effect in wanted.drain(..) {
            self.carry_out(node, effect);
        }
        self.effects = wanted;
        self.end_agent(node, |agent| agent.mesh.has_stopped());
    }

    pub(super) fn end_agent(&mut self, node: NodeId, ends: impl FnOnce(&Agent) -> bool) {
        if let Some(host) = self.hosts.get_mut(&node) {
            host.agent.take_if(|agent| ends(agent));
        }
    }

    /// Pauses or resumes an agent. After a long pause its connections have timed out, and their messages are
    /// lost.
    pub(super) fn halt(&mut self, node: NodeId, still: bool) {
        let now = self.now;
        let Some(agent) = self.hosts.get_mut(&node).and_then(|host| host.agent.as_mut()) else { return };
        if still {
            agent.still.get_or_insert((now, Vec::new()));
            return;
        }
        let Some((since, waiting)) = agent.still.take() else { return };
        agent.wakes_ns = now;
        for event in waiting {
            let came_from_others = matches!(
                event,
                Event::Datagram { .. }
                    | Event::Report { .. }
                    | Event::VerifiedReport { .. }
                    | Event::LeaderHeard
                    | Event::Reached
            );
            if !came_from_others || now - since < SECOND {
                self.handle(node, event);
            }
        }
        for peer in self.hosts.keys().copied().filter(|peer| *peer != node).collect::<Vec<_>>() {
            self.connect(node, peer);
        }
    }

    fn carry_out(&mut self, node: NodeId, effect: Effect) {
        self.checker.wanted(self.state.cluster, node, &effect);
        let Some(host) = self.hosts.get_mut(&node) else { return };
        let (clock, term) = (host.clock, host.disk.vote.0);
        let Some((disk, agent)) = host.parts() else { return };
        let leadership = Leadership { node, life: agent.life, term };
        match effect {
            Effect::StoreRecords(records) => host.tmpfs = Some(records),
            Effect::Send { to, bytes } => self.send(node, to, bytes),
            Effect::Report(bytes) | Effect::ForwardReport(bytes) => {
                // This report supersedes the second machine's announcement.
                if let Some(spare) = self.spares.get_mut(&node).filter(|_| !agent.joined) {
                    spare.announced = false;
                }
                self.publish(node, &bytes);
            }
            Effect::Serve { endpoint, serving } => {
                let at = (serving.spec.address, serving.epoch);
                agent.serves.insert(endpoint, at);
                self.checker.opened(node, at, clock.to_true_time(serving.until));
            }
            Effect::Extend { endpoint, until } => {
                if let Some(at) = agent.serves.get(&endpoint) {
                    self.checker.opened(node, *at, clock.to_true_time(until));
                }
            }
            Effect::StopServing { endpoint, serving } => {
                agent.serves.remove(&endpoint);
                self.checker.closed(node, serving.spec.address);
            }
            Effect::Task(Task::Rebuild) => self
                .checker
                .fail("equal_states", format!("the state of {node} differs from that of its peers")),
            Effect::Task(Task::Campaign { highest_term }) => self.campaign(node, highest_term),
            Effect::Task(Task::Propose { ticket, command }) => {
                let round = self.round();
                self.after(round, SimEvent::Proposal(leadership, ticket, command));
            }
            Effect::Task(Task::SetMembership { voters, learners }) => {
                let round = self.round();
                self.after(round, SimEvent::Members(leadership, voters, learners));
            }
            Effect::Task(Task::AcceptTerm { term, node: other }) => self.admit(node, (term, other)),
            Effect::Task(Task::RejectAsLeaders(nodes)) => {
                if agent.leader.is_some_and(|leader| nodes.contains(&leader)) {
                    agent.leader = None;
                }
                agent.rejected_leaders = nodes;
                self.tell_raft(node);
            }
            Effect::Task(Task::Check(look)) => {
                let (seen, round) = (self.look(node, look), self.round());
                self.after(
                    round,
                    SimEvent::Inner { node, life: leadership.life, event: Event::Checked(seen) },
                );
            }
            Effect::Task(Task::Swap { .. }) => unreachable!("these sites name no tiebreaker"),
            Effect::Task(Task::Fence(order)) => {
                let event = Event::Fenced { node: order.node, epoch: order.epoch, failed: None };
                self.after(SECOND, SimEvent::Inner { node, life: leadership.life, event });
            }
            Effect::Task(Task::Notify(notice)) => {
                let event = Event::Notified { to: notice.to, failed: None };
                self.after(SECOND, SimEvent::Inner { node, life: leadership.life, event });
            }
            Effect::Task(Task::StoreMemories(memories)) => disk.memories = memories,
            Effect::Task(Task::StoreIsolations(stored_isolations)) => {
                disk.stored_isolations = stored_isolations
            }
            Effect::Task(Task::DatabasePeers(peers)) => agent.database_peers = peers,
            Effect::Forward(forwarding) => agent.forwarding = forwarding,
            Effect::Isolate(member) => drop(agent.refused.insert(member.id)),
            Effect::Task(Task::Join) => {
                (agent.joined, host.moved) = (true, false);
                self.tell_raft(node);
            }
            Effect::Task(Task::Withdraw) => agent.joined = false,
            Effect::Task(Task::Rejoin(beyond)) => {
                host.rejoin(beyond);
                if let Some(spare) = self.spares.get_mut(&node) {
                    spare.announced = false;
                }
                self.checker.log_step(|| format!("{node} was rolled back, and restarts beyond {beyond:?}"));
                self.start(node);
            }
            Effect::Task(
                Task::HoldingPage { .. }
                | Task::AppendHistory(_)
                | Task::RememberCertificate { .. }
                | Task::Ban(_)
                | Task::CheckAccess(_),
            )
            | Effect::ResetDeadManTimer
            | Effect::Task(Task::Distrust(_))
            | Effect::IsolateSelf => {}
        }
    }

    /// The result of an external check. A server's kernel replies regardless of its agent.
    fn look(&self, from: NodeId, look: ExternalCheck) -> ExternalCheckResult {
        match look {
            ExternalCheck::Ssh { node, at, .. } => {
                let host = self.hosts.get(&node).filter(|_| self.carries(from, node));
                let is_there = |host: &Host| at.iter().any(|at| at.ip() == host.home);
                let shown = host
                    .map(|host| Ssh::Key(if is_there(host) { host.host_key() } else { UNKNOWN_HOST_KEY }));
                ExternalCheckResult::Ssh {
                    node,
                    shown,
                    at: host.filter(|host| is_there(host)).map(|host| host.home),
                }
            }
            ExternalCheck::Peer { endpoint, node, at, .. } => {
                let host = self.hosts.get(&node).filter(|_| self.carries(from, node));
                let shown = host.map_or(Front::Nothing, |host| {
                    if host.faults.shut { Front::Closed } else { Front::AsExpected }
                });
                ExternalCheckResult::Peer { endpoint, port: at.port(), node, shown }
            }
            ExternalCheck::Front { endpoint, holder, at, .. } => {
                // A domain points to the server itself, and its lease has an address that no machine has.
                let spec = self.state.site.endpoints.get(&endpoint).filter(|spec| spec.host.is_some());
                let there = self.checker.is_open(holder.0, spec.map_or(at.ip(), |spec| spec.address))
                    && !self.cut.contains(&(from, holder.0));
                let shown = match self.hosts.get(&holder.0) {
                    Some(host) if there && host.faults.shut => Front::Closed,
                    Some(_) if there => Front::AsExpected,
                    Some(_) | None => Front::Nothing,
                };
                ExternalCheckResult::Front { endpoint, port: at.port(), holder, shown }
            }
        }
    }
}
