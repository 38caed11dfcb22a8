//! Injects and repairs faults.

use super::host::Host;
use super::world::{Happening, Trouble, World};
use crate::lease_search::host::Clock;
use crate::lease_search::host::draw_rate;
use crate::vopr::crime;
use crate::vopr::faults::{bad_weather, links};
use crate::vopr::swarm::{Ailment, Crime, Fault, Stop};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;

const MS: u64 = 1_000_000;

impl World {
    /// Injects the plan's faults until the true instant `end`.
    pub fn go_wrong(&mut self, end: u64) {
        self.begin_misfortune();
        self.run(end);
        self.plan.faults.clear();
    }

    /// Starts the faults and the operator commands.
    pub(super) fn begin_misfortune(&mut self) {
        self.after(MS, Happening::Strike);
        self.after(MS, Happening::Order);
    }

    /// Injects a random fault, if its preconditions hold.
    pub(super) fn strike(&mut self) {
        let nodes: Vec<NodeId> = self.hosts.keys().copied().collect();
        let (fault, node) = (self.rng.pick(&self.plan.faults), self.rng.pick(&nodes));
        if self.plan.faults.is_empty() {
            return;
        }
        let pause = self.rng.between(100, self.plan.calm_ms);
        self.after(pause * MS, Happening::Strike);
        let long = self.rng.chance(200_000);
        let lasts = if fault == Fault::Ail(Ailment::HostKey) {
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
                self.struck.links += self.cut(links);
                Some(Trouble::Links)
            }
            Fault::Weather => {
                self.weather = bad_weather(self.plan.fair, &mut self.rng);
                self.struck.links += self.plan.nodes * (self.plan.nodes - 1);
                Some(Trouble::Weather)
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
            Fault::Turn(crime) if self.can_turn(node) => {
                self.turn(node, crime);
                None
            }
            Fault::Stop(_) | Fault::Turn(_) => return,
            Fault::Ail(Ailment::Slander) if !self.may_lie(node) => return,
            // A documented limit: with two voters, each needs the other to decide which copy is newer.
            Fault::Ail(Ailment::Copy) if self.state.config.voters.len() < 3 => return,
            Fault::Ail(how) => {
                self.ail(how, node, true);
                Some(Trouble::Ail(how, node))
            }
        };
        *self.struck.faults.entry(fault).or_default() += 1;
        self.judge.tell(|| format!("{} ({node}), for {lasts} ms", fault.name()));
        if let Some(trouble) = trouble {
            self.troubles.insert(trouble, self.now + lasts * MS);
            self.after(lasts * MS, Happening::Over(trouble));
        }
    }

    /// Repairs a fault, unless it was injected again meanwhile.
    pub(super) fn pass(&mut self, trouble: Trouble) {
        if self.troubles.get(&trouble).is_none_or(|end| *end > self.now) {
            return;
        }
        self.troubles.remove(&trouble);
        match trouble {
            Trouble::Links => self.struck.links += self.cut(BTreeSet::new()),
            Trouble::Weather => self.weather = self.plan.fair,
            Trouble::Down(node) => self.start(node),
            Trouble::Ail(how, node) => self.ail(how, node, false),
        }
    }

    /// Repairs all faults.
    pub(super) fn mend(&mut self) {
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

    fn stop(&mut self, node: NodeId, how: Stop) {
        let (now, rate) = (self.now, draw_rate(&mut self.rng, false));
        if how == Stop::Restart {
            self.handle(node, Event::Stop);
        }
        let Some(host) = self.hosts.get_mut(&node) else { return };
        host.agent = None;
        if how == Stop::PowerLoss {
            host.boots += 1;
            host.tmpfs = None;
            host.clock = Clock { rate, since: now, base: (host.boots % 5) * 1_000 * MS };
            self.judge.down(node);
        }
    }

    /// Restores a server from its disk image, or takes an image if there is none.
    ///
    /// Three nodes tolerate only one that loses acknowledged entries, so all others must be up to date.
    fn set_back(&mut self, node: NodeId) -> bool {
        let knows_all = |host: &Host| {
            let joined = host.awake().is_some_and(|agent| agent.joined);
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
        self.mend();
        self.stop(node, Stop::PowerLoss);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.disk = image;
        }
        self.start(node);
        true
    }

    /// Servers are compromised one at a time, and never more than the rest can isolate.
    fn can_turn(&self, node: NodeId) -> bool {
        let hostile = self.hosts.values().filter(|host| host.ails.crime.is_some()).count();
        let whole = self.voters.len() + hostile == self.hosts.len();
        whole && self.hosts.get(&node).is_some_and(|host| host.ails.crime.is_none()) && self.may_lie(node)
    }

    /// Whether the mesh tolerates `node` as a liar. A server that was compromised once keeps counting.
    fn may_lie(&self, node: NodeId) -> bool {
        self.liars.contains(&node) || self.liars.len() < (self.hosts.len() - 1) / 2
    }

    fn turn(&mut self, node: NodeId, crime: Crime) {
        self.liars.insert(node);
        self.judge.turned(node);
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&node) else { return };
        host.ails.crime = Some(crime);
        let unix_ms = host.now(now).unix_ms;
        if crime == Crime::Flood {
            self.handle(node, Event::Traffic { seen: Box::new(crime::flood(unix_ms)), urgent: true });
        }
    }

    /// Starts or ends a host fault.
    pub(super) fn ail(&mut self, how: Ailment, node: NodeId, on: bool) {
        let off_ms = self.rng.pick(&[-3_600_000, -60_000, 60_000, 3_600_000]);
        let Some(host) = self.hosts.get_mut(&node) else { return };
        match how {
            Ailment::Halt => self.halt(node, on),
            Ailment::Mute => host.ails.mute = on,
            Ailment::WallClock => host.ails.wall_off_ms = if on { off_ms } else { 0 },
            Ailment::FullDisk => {
                host.disk.full = on;
                self.tell_raft(node);
                self.tell_full(node);
            }
            Ailment::Application => {
                host.ails.healthy = !on;
                self.probe(node, !on);
            }
            Ailment::HostKey => host.ails.exchanged = on,
            Ailment::Front => host.ails.shut = on,
            Ailment::Censor => host.ails.censors = on,
            Ailment::Address => {
                host.ails.refuses = on;
                self.tell_refused(node);
            }
            Ailment::Slander => {
                host.ails.slanders = on;
                if on {
                    self.liars.insert(node);
                    self.judge.turned(node);
                    self.slander(node);
                }
            }
            Ailment::Copy if on => self.copy(node),
            Ailment::Copy => self.keep_one(node),
            // The move is permanent. Mesh version 1 does not follow it: an operator would have to readmit the
            // node.
            Ailment::Move if on && self.state.knows_new_addresses() => {
                let IpAddr::V4(before) = host.home else { return };
                let [first, second, third, last] = before.octets();
                host.home = Ipv4Addr::new(first, second, third ^ 1, last).into();
            }
            Ailment::Move => {}
            Ailment::SlowDisk | Ailment::Rot | Ailment::Siege => {}
        }
    }
}
