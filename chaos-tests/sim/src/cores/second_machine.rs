//! Two machines for one node: a copy of its disk boots, or the node migrates and the old machine is switched
//! on again.
//!
//! As in the real transport, a peer keeps its live connection to one machine and rejects the other.
//!
//! **Invariant.** [`World::hosts`] has the machine that has joined. It is a violation if both join.

use super::host::Host;
use super::world::{SecondMachine, SimEvent, World};
use crate::lease_search::host::{Clock, draw_rate};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Effect, Event, Task};
use stead_proto::time::Span;

const MS: u64 = 1_000_000;
/// How often connections are updated.
const POLL_EVERY: u64 = 100 * MS;
/// How long a connection outlives its machine.
const IDLES_OUT: u64 = 1_000 * MS;
/// The time until a rejected machine learns of the rejection.
const TURNED_AWAY: u64 = 3_000 * MS;
/// Keeps the start numbers of the two machines distinct.
const LIVES_APART: u64 = 1_000;

impl World {
    /// Keeps only the machine with the newer disk, and starts it.
    pub(super) fn keep_one(&mut self, node: NodeId) {
        if let Some(host) = self.hosts.get_mut(&node)
            && let Some(mut spare) = self.spares.remove(&node)
            && spare.announced
            && host.agent.as_ref().is_none_or(|agent| !agent.decided.joined)
        {
            host.change_with(&mut spare.host);
            self.send_host_status(node);
        }
        self.start(node);
    }

    /// Sends the host's status to the agent that now acts as the node.
    fn send_host_status(&mut self, node: NodeId) {
        let Some(host) = self.hosts.get_mut(&node) else { return };
        if let Some(agent) = &mut host.agent {
            agent.wakes_ns = self.now;
        }
        let healthy = host.faults.healthy;
        self.probe(node, healthy);
        self.tell_refused(node);
        self.tell_full(node);
        self.tell_raft(node);
    }

    /// Whether `node` is connected with the second machine of `peer`.
    pub(super) fn has_spare(&self, node: NodeId, peer: NodeId) -> bool {
        self.spares.get(&peer).is_some_and(|spare| spare.peers.contains(&node))
    }

    /// Boots a copy of a server's disk, beside the server or instead of it.
    pub(super) fn copy(&mut self, node: NodeId) {
        let others: Vec<NodeId> = self.hosts.keys().copied().filter(|other| *other != node).collect();
        let (beside, rate) = (self.rng.pick(&others), draw_rate(&mut self.rng, false));
        let goes_there = self.rng.chance(500_000);
        let boots_after = self.rng.between(0, 30_000) * MS;
        let Some(host) = self.hosts.get_mut(&node).filter(|_| !self.spares.contains_key(&node)) else {
            return;
        };
        let clock = Clock { rate, since: self.now, base: 1_000 * MS };
        let mut copy = Host::new(node, clock, host.disk.state.clone());
        copy.disk = host.disk.clone();
        (copy.moved, copy.lives, copy.boots) = (true, host.lives + LIVES_APART, host.boots + LIVES_APART);
        copy.home = Ipv4Addr::new(203, 0, 113, 1).into();
        if goes_there {
            host.agent = None;
            self.checker.down(node);
        }
        let starts_ns = self.now + boots_after;
        let (peers, apart) = (BTreeSet::new(), others.into_iter().map(|other| (other, self.now)).collect());
        copy.disk.full = false;
        self.spares
            .insert(node, SecondMachine { host: copy, beside, peers, apart, starts_ns, announced: false });
        self.after(0, SimEvent::SecondMachine { node, event: None });
    }

    /// Updates which machine each peer is connected to, and ticks the second machine.
    pub(super) fn tend_spare(&mut self, node: NodeId) {
        let Some(mut spare) = self.spares.remove(&node) else { return };
        let runs = spare.host.agent.is_some();
        let others: Vec<NodeId> = self.hosts.keys().copied().filter(|other| *other != node).collect();
        let (mut news, mut is_turned_away, mut turns_first_away) = (Vec::new(), false, false);
        for other in others {
            let is_up = self.hosts.get(&other).is_some_and(|host| host.awake().is_some());
            let beside = spare.beside;
            let linked = beside == other
                || (!self.cut.contains(&(beside, other)) && !self.cut.contains(&(other, beside)));
            let first = is_up
                && self.hosts.get(&node).is_some_and(|host| host.awake().is_some())
                && self.carries(node, other)
                && self.carries(other, node);
            if !(runs && is_up && linked) {
                spare.peers.remove(&other);
            } else if !spare.peers.contains(&other) {
                let apart = spare.apart.get(&other).copied().unwrap_or_default();
                if !first && self.now - apart >= IDLES_OUT {
                    spare.peers.insert(other);
                    news.push(other);
                } else {
                    is_turned_away |= first && self.now.saturating_sub(spare.starts_ns) >= TURNED_AWAY;
                }
            } else {
                turns_first_away |= first;
            }
            if first {
                spare.apart.insert(other, self.now);
            }
        }
        let is_due = !runs && self.now >= spare.starts_ns;
        if is_due {
            let (timeout, seed) = (Span::from_ns(self.election_ns()), self.rng.bits());
            spare.host.start(self.now, self.plan.releases, timeout, seed);
        }
        self.spares.insert(node, spare);
        self.after(POLL_EVERY, SimEvent::SecondMachine { node, event: None });
        for other in news {
            self.handle(other, Event::Reached);
            self.tell_spare(node, Event::Reached);
        }
        if is_turned_away {
            self.tell_spare(node, Event::Refused);
        }
        if turns_first_away {
            self.handle(node, Event::Refused);
        }
        self.tell_spare(node, Event::Timer);
    }

    /// Delivers an event to the second machine and executes its effects.
    pub(super) fn tell_spare(&mut self, node: NodeId, event: Event) {
        let Some(spare) = self.spares.get_mut(&node) else { return };
        let now = spare.host.now(self.now);
        let Some(agent) = spare.host.agent.as_mut() else { return };
        let mut wanted = Vec::new();
        agent.mesh.handle(now, event, &mut wanted);
        for effect in wanted {
            self.carry_out_spare(node, effect);
        }
    }

    fn carry_out_spare(&mut self, node: NodeId, effect: Effect) {
        let Some(spare) = self.spares.get_mut(&node) else { return };
        match effect {
            Effect::StoreRecords(records) => spare.host.tmpfs = Some(records),
            Effect::Send { to, bytes } if spare.peers.contains(&to) => {
                let delay = self.delay();
                self.after(delay, SimEvent::Message { to, event: Event::Datagram { from: node, bytes } });
            }
            Effect::Report(bytes) => {
                spare.announced = true;
                let (at, peers) = (Some(spare.host.home), spare.peers.clone());
                for to in peers {
                    let delay = self.delay();
                    let event = Event::Report { from: node, at, bytes: bytes.clone() };
                    self.after(delay, SimEvent::Message { to, event });
                }
            }
            // Its disk is older than what the others know, and the first machine is gone.
            Effect::Task(Task::Rejoin(beyond)) => {
                spare.host.rejoin(beyond);
                (spare.starts_ns, spare.announced) = (self.now, false);
            }
            Effect::Task(Task::Join) => self.switch_machines(node),
            Effect::Serve { .. } | Effect::Task(Task::Campaign { .. } | Task::Propose { .. }) => {
                self.checker.fail("one_machine", format!("the second machine of {node} acts as a member"));
            }
            // Its other messages reach no peer, and its other effects do not matter.
            Effect::Send { .. }
            | Effect::ForwardReport(_)
            | Effect::Extend { .. }
            | Effect::StopServing { .. }
            | Effect::TellGuard { .. }
            | Effect::ResetDeadManTimer
            | Effect::Isolate(_)
            | Effect::Route(_)
            | Effect::Forward(_)
            | Effect::IsolateSelf
            | Effect::Task(_) => {}
        }
    }

    /// The second machine joins. The first must have withdrawn.
    fn switch_machines(&mut self, node: NodeId) {
        let (Some(mut spare), Some(host)) = (self.spares.remove(&node), self.hosts.get_mut(&node)) else {
            return;
        };
        // A documented limit: a voter that may continue alone cannot know that its copy is running.
        if self.state.config.pair == Some(node) {
            return;
        }
        if withdraws_on_waking(host, self.now) {
            host.agent = None;
            self.checker.down(node);
        }
        if host.agent.as_ref().is_some_and(|agent| agent.decided.joined || !agent.decided.serves.is_empty()) {
            return self.checker.fail("one_machine", format!("{node} has joined from two machines"));
        }
        host.change_with(&mut spare.host);
        host.moved = false;
        if let Some(agent) = &mut host.agent {
            agent.decided.joined = true;
        }
        self.checker.log_step(|| format!("{node} continues on another machine"));
        // The old machine is switched on again, if it is off.
        let (now, pause) = (self.now, self.rng.between(0, 60_000) * MS);
        let others: Vec<NodeId> = self.hosts.keys().copied().filter(|other| *other != node).collect();
        spare.apart = others.into_iter().map(|other| (other, now)).collect();
        (spare.peers, spare.starts_ns, spare.announced) = (BTreeSet::new(), now + pause, false);
        self.spares.insert(node, spare);
        self.send_host_status(node);
    }
}

/// An agent that stands still cannot withdraw. That is harmless if it does so in its next step, which this takes.
fn withdraws_on_waking(host: &mut Host, now_ns: u64) -> bool {
    let (now, stands_still) = (host.now(now_ns), host.awake().is_none());
    let mut effects = Vec::new();
    if let Some(agent) = host.agent.as_mut().filter(|agent| stands_still && agent.decided.joined) {
        agent.mesh.handle(now, Event::Timer, &mut effects);
    }
    effects.iter().any(|effect| matches!(effect, Effect::Task(Task::Withdraw)))
}
