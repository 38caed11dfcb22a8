//! Injects faults in sequence. Most end after a while, and some last until the next of their kind.

use super::machine::Machine;
use super::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stead_node::storage::Space;
use stead_proto::id::NodeId;
use stead_sim::mesh::swarm::{Fault, FaultCounts, HostFault, Stop, bad_link_quality, links};
use stead_sim::rng::Rng;

/// The largest wall clock error: one hour.
const WALL_OFF_MS: i64 = 3_600_000;

/// The time until the operator replaces a server with an old or damaged disk. A rolled-back server rejoins by
/// itself before that.
const NOTICED_MS: u64 = 120_000;

/// Active faults and their end times, in ms.
#[derive(Debug, Default)]
pub struct Faults {
    pub injected: FaultCounts,
    /// When each stopped agent restarts.
    down: BTreeMap<NodeId, u64>,
    links_heal_ms: Option<u64>,
    link_quality_recovers_ms: Option<u64>,
    /// When each host fault ends.
    host_faults: BTreeMap<(HostFault, NodeId), u64>,
}

impl Faults {
    /// The time of the next repair.
    #[must_use]
    pub fn next_ms(&self) -> Option<u64> {
        let ends = self.down.values().chain(self.host_faults.values()).copied();
        ends.chain(self.links_heal_ms).chain(self.link_quality_recovers_ms).min()
    }

    /// Repairs the faults that have ended by `now`.
    ///
    /// # Errors
    /// If a host's tmpfs cannot be emptied.
    pub fn pass(&mut self, world: &mut World, rng: &mut Rng, now: u64) -> std::io::Result<()> {
        let back: Vec<NodeId> = self.down.iter().filter(|(_, end)| **end <= now).map(|(id, _)| *id).collect();
        for id in back {
            self.down.remove(&id);
            world.start(id, rng);
            if world.is_untrue(id) {
                self.host_faults.entry((HostFault::Rot, id)).or_insert(now.saturating_add(NOTICED_MS));
            }
        }
        if self.links_heal_ms.is_some_and(|end| end <= now) {
            self.links_heal_ms = None;
            self.injected.links += world.net.cut(BTreeSet::new());
        }
        if self.link_quality_recovers_ms.is_some_and(|end| end <= now) {
            self.link_quality_recovers_ms = None;
            world.net.set_link_quality(world.plan.fair);
        }
        let well: Vec<_> =
            self.host_faults.iter().filter(|(_, end)| **end <= now).map(|(what, _)| *what).collect();
        for what in well {
            self.host_faults.remove(&what);
            match what {
                // Replace the server even if it has not noticed the damage, unless the data was rewritten.
                (HostFault::Rot, node) if world.is_untrue(node) => world.lose(node, rng)?,
                (HostFault::Copy, node) => world.keep_one(node, rng)?,
                _ => recover(world, what),
            }
        }
        Ok(())
    }

    /// Injects a random fault, if its preconditions hold.
    ///
    /// # Errors
    /// If a host's tmpfs cannot be emptied.
    pub fn inject(&mut self, world: &mut World, rng: &mut Rng, now: u64) -> std::io::Result<()> {
        let fault = rng.pick(&world.plan.faults);
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        let node = rng.pick(&nodes);
        let lasts = if rng.chance(200_000) { rng.between(10_000, 60_000) } else { rng.between(100, 10_000) };
        // Peers accept a copy only after the first machine has been silent for a long time.
        let lasts = if fault == Fault::Host(HostFault::Copy) { 3 * lasts + 10_000 } else { lasts };
        let end = now + lasts;
        match fault {
            Fault::Cut(shape) => {
                self.injected.links += world.net.cut(links(shape, &nodes, node, rng));
                self.links_heal_ms = Some(end);
            }
            Fault::LinkQuality => {
                world.net.set_link_quality(bad_link_quality(world.plan.fair, rng));
                self.injected.links += world.plan.nodes * (world.plan.nodes - 1);
                self.link_quality_recovers_ms = Some(end);
            }
            Fault::Stop(how) => {
                if !self.stop(how, node, world, rng)? {
                    return Ok(());
                }
                // Restart at once: only peers that saw the newer state can detect the rollback.
                self.down.insert(node, if how == Stop::Restore { now } else { end });
            }
            Fault::Compromise(_) | Fault::Host(HostFault::Rot) if !world.is_whole() => return Ok(()),
            Fault::Compromise(attack) => world.compromise(node, attack, rng),
            Fault::Host(HostFault::Copy) if !world.copy(node, rng)? => return Ok(()),
            Fault::Host(how) => {
                inject_host_fault(world, how, node, rng);
                self.host_faults.insert((how, node), end);
            }
        }
        *self.injected.faults.entry(fault).or_default() += 1;
        world.checker.log_step(|| format!("{} ({node}), until {end} ms", fault.name()));
        world.checker.record(|trace| {
            trace.numbers(&[now, node.0, end]);
            trace.bytes(fault.name().as_bytes());
        });
        Ok(())
    }

    /// Stops an agent, if the fault model allows it.
    fn stop(&mut self, how: Stop, node: NodeId, world: &mut World, rng: &mut Rng) -> std::io::Result<bool> {
        if matches!(how, Stop::Loss | Stop::Restore) && !world.is_whole() {
            return Ok(false);
        }
        if how == Stop::Restore {
            // Three nodes tolerate only one that loses acknowledged entries, so all others must be healthy.
            self.end(world, rng)?;
        }
        // Occasionally lose the majority, as in a power cut in a data centre.
        let (all, up) = (world.machines.len(), world.machines.len().saturating_sub(self.down.len()));
        if self.down.contains_key(&node) || (up <= all / 2 + 1 && !rng.chance(100_000)) {
            return Ok(false);
        }
        match how {
            Stop::Kill => world.kill(node, rng),
            Stop::PowerLoss => world.lose_power(node, rng)?,
            Stop::Loss => world.lose(node, rng)?,
            Stop::Restore => return world.restore(node, rng),
            Stop::Restart => return Ok(false),
        }
        Ok(true)
    }

    /// Gives each node a fault that lasts until [`Faults::end`].
    pub fn degrade<'a>(&mut self, world: &mut World, nodes: impl Iterator<Item = &'a NodeId>, rng: &mut Rng) {
        for node in nodes {
            let how = rng.pick(&[
                HostFault::Halt,
                HostFault::FullDisk,
                HostFault::SlowDisk,
                HostFault::Mute,
                HostFault::RaftAttack,
            ]);
            inject_host_fault(world, how, *node, rng);
            self.host_faults.insert((how, *node), u64::MAX);
            world.checker.log_step(|| format!("{} ({node})", Fault::Host(how).name()));
        }
    }

    /// Repairs all faults.
    ///
    /// # Errors
    /// As [`Faults::pass`].
    pub fn end(&mut self, world: &mut World, rng: &mut Rng) -> std::io::Result<()> {
        self.pass(world, rng, u64::MAX)
    }
}

fn inject_host_fault(world: &mut World, how: HostFault, node: NodeId, rng: &mut Rng) {
    match how {
        HostFault::Halt => world.halt(node, true),
        HostFault::Mute => world.net.mute(node, true),
        HostFault::RaftAttack => world.attack_raft(node, rng),
        HostFault::Rot => at(world, node, |server| server.disk.corrupt_record(rng.place(1_000_000))),
        HostFault::Application => at(world, node, |server| {
            let _ = server.healthy.send_replace(false);
        }),
        HostFault::FullDisk => at(world, node, |server| server.disk.set_full(Space::Full)),
        HostFault::SlowDisk => {
            let delay = Duration::from_millis(rng.between(50, 2_000));
            at(world, node, |server| server.disk.set_delay(delay));
        }
        HostFault::WallClock => {
            let off_ms = rng.pick(&[-WALL_OFF_MS, -WALL_OFF_MS / 60, WALL_OFF_MS / 60, WALL_OFF_MS]);
            at(world, node, |server| server.clock.set_wall(off_ms));
        }
        HostFault::FalseAccusation
        | HostFault::HostKey
        | HostFault::Front
        | HostFault::Address
        | HostFault::Censor
        | HostFault::Copy
        | HostFault::Move => {}
    }
}

fn recover(world: &mut World, (how, node): (HostFault, NodeId)) {
    let sync = Duration::from_millis(world.plan.sync_ms);
    match how {
        HostFault::Halt => world.halt(node, false),
        HostFault::Mute => world.net.mute(node, false),
        HostFault::RaftAttack => world.end_raft_attack(node),
        HostFault::Rot
        | HostFault::FalseAccusation
        | HostFault::HostKey
        | HostFault::Front
        | HostFault::Address
        | HostFault::Censor
        | HostFault::Copy
        | HostFault::Move => {}
        HostFault::Application => at(world, node, |server| {
            let _ = server.healthy.send_replace(true);
        }),
        HostFault::FullDisk => world.empty_disk(node),
        HostFault::SlowDisk => at(world, node, |server| server.disk.set_delay(sync)),
        HostFault::WallClock => at(world, node, |server| server.clock.set_wall(0)),
    }
}

/// Calls `what` if the server still exists.
fn at(world: &World, node: NodeId, what: impl FnOnce(&Machine)) {
    if let Some(server) = world.machines.get(&node) {
        what(server);
    }
}
