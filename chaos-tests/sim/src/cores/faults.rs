//! Injects and repairs faults.

use super::host::Host;
use super::world::{SimEvent, Trouble, World};
use crate::lease_search::host::Clock;
use crate::lease_search::host::draw_rate;
use crate::mesh::fixtures;
use crate::mesh::swarm::{Attack, Fault, HostFault, Stop};
use crate::mesh::swarm::{bad_link_quality, links};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;

const MS: u64 = 1_000_000;

impl World {
    /// Injects the plan's faults until the true instant `end`.
    pub fn run_faults(&mut self, end: u64) {
        self.start_faults();
        self.run(end);
        self.plan.faults.clear();
    }

    /// Starts the faults and the operator commands.
    pub(super) fn start_faults(&mut self) {
        self.after(MS, SimEvent::Strike);
        self.after(MS, SimEvent::Order);
    }

    /// Injects a random fault, if its preconditions hold.
    pub(super) fn inject(&mut self) {
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        let (fault, node) = (self.rng.pick(&self.plan.faults), self.rng.pick(&nodes));
        if self.plan.faults.is_empty() {
            return;
        }
        let pause = self.rng.between(100, self.plan.calm_ms);
        self.after(pause * MS, SimEvent::Strike);
        let long = self.rng.chance(200_000);
        let lasts = if fault == Fault::Host(HostFault::HostKey) {
            // Host keys are checked at most once a minute.
            self.rng.between(60_000, 300_000)
        } else if long {
            self.rng.between(10_000, 60_000)
        } else {
            self.rng.between(100, 10_000)
        };
        let trouble = match fault {
            Fault::Cut(shape) => {
                let links = links(shape, &nodes, node, &mut self.rng);
                self.injected.links += self.cut(links);
                Some(Trouble::Links)
            }
            Fault::LinkQuality => {
                self.link_quality = bad_link_quality(self.plan.fair, &mut self.rng);
                self.injected.links += self.plan.nodes * (self.plan.nodes - 1);
                Some(Trouble::LinkQuality)
            }
            Fault::Stop(Stop::Restore) => {
                if !self.set_back(node) {
                    return;
                }
                None
            }
            Fault::Stop(how) if self.can_stop(node) => {
                self.stop(node, how);
                Some(Trouble::Down(node))
            }
            Fault::Compromise(attack) if self.can_compromise(node) => {
                self.compromise(node, attack);
                None
            }
            Fault::Stop(_) | Fault::Compromise(_) => return,
            Fault::Host(HostFault::FalseAccusation) if !self.may_lie(node) => return,
            // A documented limit: with two voters, each needs the other to decide which copy is newer.
            Fault::Host(HostFault::Copy) if self.state.config.voters.len() < 3 => return,
            Fault::Host(how) => {
                self.inject_host_fault(how, node, true);
                Some(Trouble::Host(how, node))
            }
        };
        *self.injected.faults.entry(fault).or_default() += 1;
        self.checker.log_step(|| format!("{} ({node}), for {lasts} ms", fault.name()));
        if let Some(trouble) = trouble {
            self.troubles.insert(trouble, self.now + lasts * MS);
            self.after(lasts * MS, SimEvent::Over(trouble));
        }
    }

    /// Repairs a fault, unless it was injected again meanwhile.
    pub(super) fn pass(&mut self, trouble: Trouble) {
        if self.troubles.get(&trouble).is_none_or(|end| *end > self.now) {
            return;
        }
        self.troubles.remove(&trouble);
        match trouble {
            Trouble::Links => self.injected.links += self.cut(BTreeSet::new()),
            Trouble::LinkQuality => self.link_quality = self.plan.fair,
            Trouble::Down(node) => self.start(node),
            Trouble::Host(how, node) => self.inject_host_fault(how, node, false),
        }
    }

    /// Repairs all faults.
    pub(super) fn repair_all(&mut self) {
        for trouble in self.troubles.keys().copied().collect::<Vec<_>>() {
            self.troubles.insert(trouble, self.now);
            self.pass(trouble);
        }
    }

    /// Occasionally allows the loss of the majority, as in a power cut in a data centre.
    fn can_stop(&mut self, node: NodeId) -> bool {
        let up = self.hosts.values().filter(|host| host.agent.is_some()).count();
        let runs = self.hosts.get(&node).is_some_and(|host| host.agent.is_some());
        runs && (up > self.hosts.len() / 2 + 1 || self.rng.chance(100_000))
    }

    pub(crate) fn stop(&mut self, node: NodeId, how: Stop) {
        let (now, rate) = (self.now, draw_rate(&mut self.rng, false));
        if how == Stop::Restart {
            let life = self.hosts.get(&node).and_then(Host::awake).map(|agent| agent.life);
            if let Some(life) = life.filter(|_| self.restarts_keep_leases) {
                // It is gone before the shortest fault ends.
                self.after(99 * MS, SimEvent::Exit { node, life });
                return self.handle(node, Event::Restart);
            }
            self.handle(node, Event::Stop);
        }
        let Some(host) = self.hosts.get_mut(&node) else { return };
        host.agent = None;
        if how == Stop::PowerLoss {
            host.boots += 1;
            host.tmpfs = None;
            host.clock = Clock { rate, since: now, base: (host.boots % 5) * 1_000 * MS };
            self.checker.down(node);
        }
    }

    /// Restores a server from its disk image, or takes an image if there is none.
    ///
    /// Three nodes tolerate only one that loses acknowledged entries, so all others must be up to date.
    fn set_back(&mut self, node: NodeId) -> bool {
        let knows_all = |host: &Host| {
            let joined = host.awake().is_some_and(|agent| agent.decided.joined);
            joined && host.disk.last.1 == self.state.applied && host.disk.known() == host.disk.last
        };
        let all_vote = self.state.config.voters.len() == self.hosts.len();
        if !all_vote || !self.hosts.values().all(knows_all) || !self.spares.is_empty() {
            return false;
        }
        let Some(host) = self.hosts.get_mut(&node) else { return false };
        let Some(image) = host.image.take() else {
            host.image = Some(host.disk.clone());
            return false;
        };
        self.repair_all();
        self.stop(node, Stop::PowerLoss);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.disk = image;
        }
        self.start(node);
        true
    }

    /// Servers are compromised one at a time, and never more than the rest can isolate.
    fn can_compromise(&self, node: NodeId) -> bool {
        let hostile = self.hosts.values().filter(|host| host.faults.attack.is_some()).count();
        let whole = self.voters.len() + hostile == self.hosts.len();
        whole && self.hosts.get(&node).is_some_and(|host| host.faults.attack.is_none()) && self.may_lie(node)
    }

    /// Whether the mesh tolerates `node` as a liar. A server that was compromised once keeps counting.
    fn may_lie(&self, node: NodeId) -> bool {
        self.liars.contains(&node) || self.liars.len() < (self.hosts.len() - 1) / 2
    }

    pub(crate) fn compromise(&mut self, node: NodeId, attack: Attack) {
        self.liars.insert(node);
        self.checker.compromised(node);
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&node) else { return };
        host.faults.attack = Some(attack);
        let unix_ms = host.now(now).unix_ms;
        if attack == Attack::Flood {
            self.handle(node, Event::Traffic { seen: Box::new(fixtures::flood(unix_ms)), urgent: true });
        }
    }

    /// Starts or ends a host fault.
    pub(crate) fn inject_host_fault(&mut self, how: HostFault, node: NodeId, on: bool) {
        let off_ms = self.rng.pick(&[-3_600_000, -60_000, 60_000, 3_600_000]);
        let Some(host) = self.hosts.get_mut(&node) else { return };
        match how {
            HostFault::Halt => self.halt(node, on),
            HostFault::Mute => host.faults.mute = on,
            HostFault::WallClock => host.faults.wall_off_ms = if on { off_ms } else { 0 },
            HostFault::FullDisk => {
                host.disk.full = on;
                self.tell_raft(node);
                self.tell_full(node);
            }
            HostFault::Application => {
                host.faults.healthy = !on;
                self.probe(node, !on);
            }
            HostFault::HostKey => host.faults.exchanged = on,
            HostFault::Front => host.faults.shut = on,
            HostFault::Censor => host.faults.censors = on,
            HostFault::Address => {
                host.faults.refuses = on;
                self.tell_refused(node);
            }
            HostFault::FalseAccusation => {
                host.faults.accuses_falsely = on;
                if on {
                    self.liars.insert(node);
                    self.checker.compromised(node);
                    self.accuse_falsely(node);
                }
            }
            HostFault::Copy if on => self.copy(node),
            HostFault::Copy => self.keep_one(node),
            // The move is permanent. Mesh version 1 does not follow it: an operator would have to readmit the
            // node.
            HostFault::Move if on && self.state.knows_new_addresses() => {
                let IpAddr::V4(before) = host.home else { return };
                let [first, second, third, last] = before.octets();
                host.home = Ipv4Addr::new(first, second, third ^ 1, last).into();
            }
            HostFault::Move => {}
            HostFault::SlowDisk | HostFault::Rot | HostFault::RaftAttack => {}
        }
    }
}
