//! Delivers events to the cores and executes their effects.

use super::host::Agent;
use super::site::shop;
use super::world::World;
use crate::mesh::fixtures;
use crate::mesh::fixtures::{web, www};
use crate::mesh::swarm::Attack;
use std::sync::Arc;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Effect, Event};
use stead_proto::report::{NodeFault, ServiceSeen};
use stead_proto::state::State;
use stead_proto::time::Span;
use stead_test_world::effects::carry_out;

const MS: u64 = 1_000_000;
/// The idle timeout of a connection, in ns.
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
        host.start(now, self.plan.releases, timeout, seed);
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
            self.checker.wanted(self.state.cluster, node, &effect);
            if let Effect::Route(destinations) = &effect {
                self.check_destinations(destinations.values());
            }
            carry_out(self, node, effect);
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
}
