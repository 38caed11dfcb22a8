//! The faults of a protected site: how each is drawn, begins and ends.

use super::Story;
use super::site::{NODES, SERVERS, STANDBY, WITNESS};
use crate::mesh::swarm::{Attack, HostFault, LinkQuality, Stop};
use std::collections::BTreeSet;
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;

/// From the kernel's start to the agent's.
const BOOT_MS: [u64; 2] = [5_000, 50_000];
/// From the end of an agent to the start of the next.
const RESTART_MS: [u64; 2] = [400, 5_000];
/// What the services get before an orderly reboot.
const SHUTDOWN_MS: u64 = 6_000;
/// That of the faults during another one which cut the power of the holder. By chance alone, too few would.
const WORST_MOMENT_PPM: u64 = 250_000;
const SLOW: LinkQuality = LinkQuality { delay_ms: 80, jitter_ms: 80, loss_ppm: 20_000, twice_ppm: 1_000 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    // These are over by themselves.
    Reboot(NodeId),
    AgentKilled(NodeId),
    AgentRestart(NodeId),
    DatabaseCrash(NodeId),
    StaleLock(NodeId),

    // These last until they are ended.
    PowerCut(NodeId),
    /// The agent gets no processor time.
    Stall(NodeId),
    CutOff(NodeId),
    /// Two nodes lose each other.
    Apart(NodeId, NodeId),
    /// The first no longer reaches the second.
    OneSided(NodeId, NodeId),
    SlowLinks,
    DatabaseLinkCongested,
    MirrorLinkCongested,
    /// Only root can still write.
    DataDiskFull(NodeId),
    DiskFull(NodeId),
    DeadApplication(NodeId),
    ExpiredToken,

    // This one never ends.
    Flood(NodeId),
}

impl Fault {
    pub(super) const fn can_end(self) -> bool {
        !matches!(self, Self::Flood(_))
    }

    pub(super) fn silences_witness(self) -> bool {
        matches!(self, Self::PowerCut(node) | Self::Stall(node) | Self::CutOff(node) if node == WITNESS)
    }

    fn cut_links(self) -> Vec<(NodeId, NodeId)> {
        let is_cut = |(from, to): &(NodeId, NodeId)| {
            let either_way =
                [Self::CutOff(*from), Self::CutOff(*to), Self::Apart(*from, *to), Self::Apart(*to, *from)];
            from != to && (either_way.contains(&self) || self == Self::OneSided(*from, *to))
        };
        NODES.into_iter().flat_map(|from| NODES.map(|to| (from, to))).filter(is_cut).collect()
    }
}

impl Story {
    /// One that does not go on already.
    pub(super) fn draw_fault(&mut self) -> Fault {
        let loss_of_holder =
            self.run.holder().map(Fault::PowerCut).filter(|fault| !self.faults.contains(fault));
        if let Some(fault) = loss_of_holder.filter(|_| !self.faults.is_empty())
            && self.rng.chance(WORST_MOMENT_PPM)
        {
            return fault;
        }
        loop {
            let mut nodes = NODES;
            self.rng.shuffle(&mut nodes);
            let [node, other, _] = nodes;
            let server = self.rng.pick(&SERVERS);
            let fault = match self.rng.below(24) {
                0..=3 => Fault::PowerCut(node),
                4 => Fault::PowerCut(server),
                5 | 6 => Fault::Reboot(node),
                7 => Fault::AgentKilled(node),
                8 => Fault::AgentRestart(node),
                9 => Fault::Stall(node),
                10 => Fault::CutOff(node),
                11 => Fault::Apart(node, other),
                12 => Fault::OneSided(node, other),
                13 => Fault::SlowLinks,
                14 | 15 => Fault::DatabaseLinkCongested,
                16 => Fault::MirrorLinkCongested,
                17 => Fault::DataDiskFull(server),
                18 => Fault::DiskFull(node),
                19 | 20 => Fault::DeadApplication(server),
                21 => Fault::DatabaseCrash(server),
                22 => Fault::ExpiredToken,
                _ => Fault::StaleLock(self.rng.pick(&[STANDBY, WITNESS])),
            };
            if !self.faults.contains(&fault) {
                return fault;
            }
        }
    }

    pub(super) fn draw_flood(&mut self) -> Fault {
        Fault::Flood(self.rng.pick(&SERVERS))
    }

    pub(super) fn begin(&mut self, fault: Fault) {
        let (now_ms, boot_ms, restart_ms) =
            (self.run.now_ms(), self.draw_from(&[BOOT_MS]), self.draw_from(&[RESTART_MS]));
        self.run.stay_awake(0);
        match fault {
            Fault::Reboot(node) if self.has_agent(node) => {
                self.run.world.handle(node, Event::Stop);
                self.run_for(SHUTDOWN_MS);
                self.power_off(node);
                self.power_on(node, boot_ms);
            }
            Fault::AgentKilled(node) | Fault::AgentRestart(node) if self.has_agent(node) => {
                let how = if fault == Fault::AgentKilled(node) { Stop::Kill } else { Stop::Restart };
                self.run.world.stop(node, how);
                self.machines.starts_ms.insert(node, now_ms + restart_ms);
            }
            Fault::Reboot(_) | Fault::AgentKilled(_) | Fault::AgentRestart(_) => {}
            Fault::DatabaseCrash(node) => {
                if let Some(server) = self.run.servers.get_mut(&node) {
                    server.postgres.crash();
                }
            }
            Fault::StaleLock(node) => {
                if let Some(backup) = self.machines.backups.get_mut(&node) {
                    backup.leave_lock(now_ms);
                }
            }
            Fault::PowerCut(node) => {
                self.faults.push(fault);
                self.power_off(node);
            }
            Fault::Flood(node) => {
                self.faults.push(fault);
                self.run.world.compromise(node, Attack::Flood);
            }
            Fault::Stall(_)
            | Fault::CutOff(_)
            | Fault::Apart(..)
            | Fault::OneSided(..)
            | Fault::SlowLinks
            | Fault::DatabaseLinkCongested
            | Fault::MirrorLinkCongested
            | Fault::DataDiskFull(_)
            | Fault::DiskFull(_)
            | Fault::DeadApplication(_)
            | Fault::ExpiredToken => {
                self.faults.push(fault);
                self.switch(fault);
            }
        }
    }

    pub(super) fn end(&mut self, fault: Fault) {
        let boot_ms = self.draw_from(&[BOOT_MS]);
        self.faults.retain(|other| *other != fault);
        self.run.stay_awake(0);
        if let Fault::PowerCut(node) = fault {
            self.power_on(node, boot_ms);
        } else {
            self.switch(fault);
        }
    }

    /// Makes the world show whether this fault goes on.
    fn switch(&mut self, fault: Fault) {
        let is_on = self.faults.contains(&fault);
        match fault {
            Fault::Stall(node) => self.run.world.inject_host_fault(HostFault::Halt, node, is_on),
            Fault::DiskFull(node) => self.run.world.inject_host_fault(HostFault::FullDisk, node, is_on),
            Fault::CutOff(_) | Fault::Apart(..) | Fault::OneSided(..) => {
                let links: BTreeSet<_> = self.faults.iter().flat_map(|fault| fault.cut_links()).collect();
                self.run.world.cut(links);
            }
            Fault::SlowLinks => {
                self.run.world.link_quality = if is_on { SLOW } else { self.run.world.plan.fair }
            }
            Fault::DatabaseLinkCongested => self.run.is_congested = is_on,
            Fault::MirrorLinkCongested => self.machines.is_mirror_congested = is_on,
            Fault::ExpiredToken => self.machines.has_token = !is_on,
            Fault::DataDiskFull(node) => {
                if let Some(server) = self.run.servers.get_mut(&node) {
                    server.is_data_full = is_on;
                }
            }
            Fault::DeadApplication(node) => {
                if let Some(application) = self.run.application(node) {
                    application.guard.is_dead = is_on;
                }
            }
            Fault::Reboot(_)
            | Fault::AgentKilled(_)
            | Fault::AgentRestart(_)
            | Fault::DatabaseCrash(_)
            | Fault::StaleLock(_)
            | Fault::PowerCut(_)
            | Fault::Flood(_) => {}
        }
    }

    fn has_agent(&self, node: NodeId) -> bool {
        self.run.world.hosts.get(&node).is_some_and(|host| host.awake().is_some())
    }

    fn power_off(&mut self, node: NodeId) {
        let now_ms = self.run.now_ms();
        self.run.world.stop(node, Stop::PowerLoss);
        self.machines.starts_ms.remove(&node);
        self.faults.retain(|fault| *fault != Fault::Stall(node));
        if let Some(host) = self.run.world.hosts.get_mut(&node) {
            host.faults.is_booting = false;
        }
        if let Some(server) = self.run.servers.get_mut(&node) {
            server.restart(now_ms, &mut self.run.rng);
        }
    }

    fn power_on(&mut self, node: NodeId, boot_ms: u64) {
        if let Some(host) = self.run.world.hosts.get_mut(&node) {
            host.faults.is_booting = true;
        }
        self.machines.starts_ms.insert(node, self.run.now_ms() + boot_ms);
        self.run.stay_awake(boot_ms);
    }
}
