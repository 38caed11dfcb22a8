//! The servers and agents of one run.

use super::agent_views::AgentViews;
use super::attacks;
use super::flaw::Flaw;
use super::invariants::Checker;
use super::machine::Machine;
use super::net::{Net, Port, second};
use super::replacement::Replacements;
use super::second_machine::SecondMachine;
use super::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use stead_node::agent::AgentError;
use stead_node::agent::simulated::{Agent, Host};
use stead_node::base::clock::Clock as _;
use stead_node::consensus::{Compaction, Timing};
use stead_node::storage::{SimDisk, Space};
use stead_proto::genesis::Genesis;
use stead_proto::id::NodeId;
use stead_proto::report::LogSeen;
use stead_proto::seed::Seed;
use stead_sim::forged_raft::Member as Attacker;
use stead_sim::lease_search::host::draw_rate;
use stead_sim::mesh::equivocation::Equivocator;
use stead_sim::mesh::fixtures;
use stead_sim::mesh::fixtures::{genesis, key, key_seed};
use stead_sim::mesh::step_log::StepLog;
use stead_sim::mesh::swarm::{Attack, Plan};
use stead_sim::rng::Rng;
use tokio::task::JoinHandle;

pub struct World {
    pub plan: Plan,
    pub time: Time,
    pub checker: Checker,
    pub net: Net,
    pub genesis: Genesis,
    pub machines: BTreeMap<NodeId, Machine>,
    pub replacements: Replacements,
    /// The compromised server, if any.
    hostile: Option<NodeId>,
    /// A known bug, planted to be found.
    flaw: Option<Flaw>,
    lives: BTreeMap<NodeId, JoinHandle<()>>,
    /// At most one node has a second machine.
    second: Option<(NodeId, SecondMachine)>,
    raft_attacks: BTreeMap<NodeId, JoinHandle<()>>,
    views: AgentViews,
    dir: PathBuf,
}

impl World {
    /// The servers of `plan`, with nothing running; `dir` is for their tmpfs.
    ///
    /// # Errors
    /// If the directories cannot be created.
    pub fn new(
        plan: Plan,
        flaw: Option<Flaw>,
        rng: &mut Rng,
        dir: &Path,
        step_log: StepLog,
    ) -> std::io::Result<Self> {
        let time = Time::begin();
        let checker = Checker::new(time, step_log);
        checker.log_step(|| format!("{plan:?}"));
        let net = Net::new(time, checker.clone(), Rng::new(rng.bits()), plan.fair);
        let genesis = genesis(&plan);
        let mut world = Self {
            plan,
            flaw,
            time,
            checker,
            net,
            genesis,
            machines: BTreeMap::new(),
            replacements: Replacements::default(),
            hostile: None,
            lives: BTreeMap::new(),
            second: None,
            raft_attacks: BTreeMap::new(),
            views: AgentViews::default(),
            dir: dir.to_owned(),
        };
        for (id, rate) in (1..).map(NodeId).zip(world.plan.rates.clone()) {
            world.install(id, rate, None)?;
        }
        Ok(world)
    }

    fn install(&mut self, id: NodeId, rate: u64, seed: Option<Seed>) -> std::io::Result<()> {
        let mut machine = self.build(id, rate)?;
        machine.seed = seed;
        self.machines.insert(id, machine);
        Ok(())
    }

    fn build(&self, id: NodeId, rate: u64) -> std::io::Result<Machine> {
        let run_dir = self.dir.join(id.0.to_string());
        let sync = Duration::from_millis(self.plan.sync_ms);
        Machine::new(id, self.time, rate, sync, run_dir, self.checker.clone(), self.flaw)
    }

    /// Whether every node is intact and votes, so that the mesh can lose one.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let all: BTreeSet<NodeId> = self.machines.keys().copied().collect();
        // A copy that announces itself outdates the first machine's disk, even if it never joins.
        let all_there = self.replacements.lost().is_none() && self.hostile.is_none() && self.second.is_none();
        let settled = self.views.all_vote(&all) && self.views.joint(&all).is_empty();
        all_there && settled && !all.iter().any(|id| self.is_untrue(*id) || self.checker.doubts(*id))
    }

    /// How many entries before a snapshot stay in the log.
    pub(super) const fn entries_kept(&self) -> u64 {
        self.plan.snapshot_entries / 4
    }

    /// Whether the disk of a server is damaged, or older than its node.
    #[must_use]
    pub fn is_untrue(&self, id: NodeId) -> bool {
        self.machines.get(&id).is_some_and(|machine| machine.disk.is_corrupt_or_outdated())
    }

    /// Destroys a server and its disk.
    ///
    /// # Errors
    /// As [`World::lose_power`].
    pub fn lose(&mut self, id: NodeId, rng: &mut Rng) -> std::io::Result<()> {
        self.keep_one(id, rng)?;
        self.lose_power(id, rng)?;
        self.machines.remove(&id);
        self.replacements.lose(id);
        self.checker.log_step(|| format!("{id} is lost for good"));
        Ok(())
    }

    /// Compromises a server.
    pub fn compromise(&mut self, id: NodeId, attack: Attack, rng: &mut Rng) {
        let peers: Vec<NodeId> = self.machines.keys().copied().filter(|peer| *peer != id).collect();
        let (peer, cluster) = (rng.pick(&peers), self.genesis.cluster());
        let Some((machine, cluster)) = self.machines.get(&id).zip(cluster.ok()) else { return };
        self.hostile = Some(id);
        self.checker.compromised(id);
        match attack {
            Attack::Flood => {
                drop(machine.traffic.send_replace(fixtures::flood(machine.clock.of_process().unix_ms())))
            }
            Attack::Equivocation => {
                // The cell is empty, because no server is compromised twice.
                let _ = machine.equivocator.set(Equivocator { peer, key: key(id.0), cluster });
            }
        }
    }

    /// Sends forged Raft messages with a node's key until [`World::end_raft_attack`]. The node's disk is full
    /// meanwhile, so its agent cannot campaign.
    pub fn attack_raft(&mut self, id: NodeId, rng: &mut Rng) {
        let Some((machine, cluster)) = self.machines.get(&id).zip(self.genesis.cluster().ok()) else {
            return;
        };
        let nodes = u64::try_from(self.machines.len()).unwrap_or(u64::MAX);
        let member = Attacker { id: id.0, key: key(id.0), cluster, log: LogSeen::default(), nodes };
        let siege = attacks::attack_raft(member, machine.wire(&self.net), self.views(), Rng::new(rng.bits()));
        machine.disk.set_full(Space::Full);
        if let Some(before) = self.raft_attacks.insert(id, tokio::spawn(siege)) {
            before.abort();
        }
    }

    /// Ends the Raft attack.
    pub fn end_raft_attack(&mut self, id: NodeId) {
        if let Some(siege) = self.raft_attacks.remove(&id) {
            siege.abort();
            self.empty_disk(id);
        }
    }

    /// Frees a full disk, unless the node is used for a Raft attack.
    pub fn empty_disk(&self, id: NodeId) {
        if let Some(machine) = self.machines.get(&id).filter(|_| !self.raft_attacks.contains_key(&id)) {
            machine.disk.set_full(Space::Ok);
        }
    }

    /// The compromised server that is not isolated yet.
    #[must_use]
    pub const fn hostile(&self) -> Option<NodeId> {
        self.hostile
    }

    #[must_use]
    pub fn running(&self) -> BTreeSet<NodeId> {
        self.lives.keys().copied().collect()
    }

    #[must_use]
    pub fn views(&self) -> AgentViews {
        self.views.clone()
    }

    /// Starts the agent of a server, unless one runs there.
    pub fn start(&mut self, id: NodeId, rng: &mut Rng) {
        let Some(machine) = self.machines.get_mut(&id).filter(|_| !self.lives.contains_key(&id)) else {
            return;
        };
        machine.lives += 1;
        let life = machine.lives;
        self.checker.log_step(|| format!("{id} starts (start {life})"));
        let Some(machine) = self.machines.get(&id) else { return };
        let (host, disk) = (self.host(id, machine, rng.bits()), machine.disk.clone());
        let (net, checker, views) = (self.net.clone(), self.checker.clone(), self.views.clone());
        self.lives.insert(id, tokio::spawn(live(id, life, host, disk, net, checker, views)));
    }

    /// The environment of a node's agent on this machine.
    fn host(&self, id: NodeId, machine: &Machine, seed: u64) -> Host {
        Host {
            me: id,
            key_seed: key_seed(id.0),
            genesis: self.genesis.clone(),
            store: machine.store(),
            run_dir: machine.run_dir(),
            boot: machine.boot_id(),
            machine: machine.address,
            carrier: Arc::new(machine.wire(&self.net)),
            clock: Arc::new(machine.clock.of_process()),
            gate: machine.gate_handle(),
            timing: Timing { heartbeat: self.plan.heartbeat, election_timeout: self.plan.election_timeout },
            compaction: Compaction {
                entries: self.plan.snapshot_entries,
                keep: self.entries_kept(),
                ..Compaction::default()
            },
            healthy: machine.healthy.subscribe(),
            traffic: machine.traffic.subscribe(),
            seed,
            witness: Arc::new(self.checker.clone()),
            roster: machine.seed.clone(),
            ready_when: self.plan.releases.ready_when(id, machine.lives),
        }
    }

    /// Boots a copy of a server's disk, beside the server or instead of it.
    ///
    /// # Errors
    /// If the machine's directory cannot be created.
    pub fn copy(&mut self, id: NodeId, rng: &mut Rng) -> std::io::Result<bool> {
        if self.second.is_some() || !self.is_whole() {
            return Ok(false);
        }
        let mut machine = self.build(second(id), draw_rate(rng, false))?;
        let Some(first) = self.machines.get(&id) else { return Ok(false) };
        let disk = first.disk.clone();
        (machine.disk, machine.seed, machine.lives) = (disk.copy(), first.seed.clone(), 1);
        // Only the first machine's slow disk would be repaired.
        machine.disk.set_delay(Duration::from_millis(self.plan.sync_ms));
        // The first machine may have the address of an earlier copy, and the agent tells machines apart by it.
        let [.., one, two, three, four] = self.time.ms().to_be_bytes();
        machine.address = [2, 1, one, two, three, four];
        if rng.chance(500_000) {
            self.lose_power(id, rng)?;
        }
        let host = self.host(id, &machine, rng.bits());
        let second = SecondMachine::start(machine, host, disk, self.net.clone(), self.checker.clone());
        self.second = Some((id, second));
        Ok(true)
    }

    /// Reduces a node to one running machine, with the disk that joined last.
    ///
    /// # Errors
    /// As [`World::lose_power`].
    pub fn keep_one(&mut self, id: NodeId, rng: &mut Rng) -> std::io::Result<()> {
        let Some((_, mut second)) = self.second.take_if(|(of, _)| *of == id) else { return Ok(()) };
        let (is_old, is_rejoining) = self.machines.get(&id).map_or((false, false), |machine| {
            (machine.disk.is_corrupt_or_outdated(), machine.disk.is_rejoining())
        });
        let took_part = second.stop(&self.net) && is_old;
        self.checker.copy_ended(id);
        if is_rejoining {
            second.machine.disk.mark_outdated();
        }
        second.machine.lose_power(rng)?;
        if took_part {
            self.lose_power(id, rng)?;
            if let Some(first) = self.machines.get_mut(&id) {
                first.lose_power(rng)?;
                std::mem::swap(&mut first.disk, &mut second.machine.disk);
                std::mem::swap(&mut first.address, &mut second.machine.address);
            }
        }
        self.checker.log_step(|| format!("{id} has one machine again; kept the second: {took_part}"));
        self.start(id, rng);
        Ok(())
    }

    /// Restores a server from its disk image, or takes an image if there is none. Some images are empty: the
    /// server lost its data but not its key.
    ///
    /// # Errors
    /// As [`World::lose_power`].
    pub fn restore(&mut self, id: NodeId, rng: &mut Rng) -> std::io::Result<bool> {
        let Some(machine) = self.machines.get_mut(&id) else { return Ok(false) };
        let is_lost = rng.chance(300_000);
        let Some(image) =
            machine.image.take().map(|image| if is_lost { SimDisk::default().image() } else { image })
        else {
            machine.image = Some(machine.disk.image());
            return Ok(false);
        };
        self.lose_power(id, rng)?;
        self.checker.log_step(|| format!("{id} is restored from an image; empty: {is_lost}"));
        self.machines.entry(id).and_modify(|machine| machine.disk.restore(image));
        self.checker.restored(id, self.machines.keys().copied().filter(|peer| *peer != id).collect());
        Ok(true)
    }

    /// Restarts agents that exited, as a service manager does. Also starts new servers and destroys an
    /// isolated one.
    ///
    /// # Errors
    /// If a server's directory cannot be created or emptied.
    pub fn supervise(&mut self, rng: &mut Rng) -> std::io::Result<()> {
        if let Some(hostile) = self.hostile.filter(|node| self.views.isolate(*node)) {
            self.hostile = None;
            self.lose(hostile, rng)?;
        }
        if let Some((id, seed)) = self.replacements.deliver() {
            self.install(id, draw_rate(rng, false), Some(seed))?;
            self.start(id, rng);
        }
        let ended = self.lives.iter().filter(|(_, life)| life.is_finished()).map(|(id, _)| *id);
        for id in ended.collect::<Vec<_>>() {
            self.kill(id, rng);
            self.start(id, rng);
        }
        Ok(())
    }

    /// Pauses or resumes an agent.
    pub fn halt(&mut self, id: NodeId, still: bool) {
        if let Some(machine) = self.machines.get(&id).filter(|_| !still || self.lives.contains_key(&id)) {
            machine.clock.halt(still);
            self.net.halt(id, still);
        }
    }

    /// Kills an agent. A random part of its unsynced writes is lost.
    pub fn kill(&mut self, id: NodeId, rng: &mut Rng) {
        let Some(life) = self.lives.remove(&id) else { return };
        self.checker.log_step(|| format!("{id} is killed"));
        life.abort();
        self.halt(id, false);
        self.net.unplug(id);
        self.views.end(id);
        if let Some(machine) = self.machines.get_mut(&id) {
            machine.gate.outlive();
            let kept = rng.place(machine.disk.unsynced() + 1);
            machine.disk.crash(kept);
        }
    }

    /// Cuts the power of a server.
    ///
    /// # Errors
    /// If its tmpfs cannot be emptied.
    pub fn lose_power(&mut self, id: NodeId, rng: &mut Rng) -> std::io::Result<()> {
        let Some(life) = self.lives.remove(&id) else { return Ok(()) };
        self.checker.log_step(|| format!("{id} loses power"));
        life.abort();
        self.halt(id, false);
        self.net.unplug(id);
        self.views.end(id);
        self.machines.get_mut(&id).map_or(Ok(()), |machine| machine.lose_power(rng))
    }
}

/// Runs one agent until it is killed. Exiting with an intact disk is a violation.
async fn live(
    id: NodeId,
    life: u64,
    host: Host,
    disk: SimDisk,
    net: Net,
    checker: Checker,
    views: AgentViews,
) {
    let mut agent = match Agent::start(host).await {
        Ok(agent) => agent,
        Err(_) if disk.is_corrupt_or_outdated() => return,
        // A disk that rejects writes at startup is not a bug in the agent.
        Err(AgentError::Ended(_)) => return,
        Err(error) => return checker.fail("starts_again", format!("{id}, start {life}: {error}")),
    };
    let port = Port {
        life,
        key: key(id.0).public(),
        inboxes: agent.inboxes.clone(),
        directory: agent.directory.clone(),
    };
    checker.started(id, agent.consensus.status().vote_term);
    net.plug(id, port);
    views.begin(id, agent.consensus.clone(), agent.states.clone());
    let mut changes = agent.consensus.changes();
    loop {
        let status = changes.borrow_and_update().clone();
        if let Some(leader) = status.leader {
            checker.follows((id, life), NodeId(leader), status.term);
        }
        if disk.is_rejoining() && status.durable_log == Some(agent.consensus.known_log()) {
            checker.log_step(|| format!("{id} has recovered the entries that it lost"));
            disk.complete();
        }
        tokio::select! {
            beyond = agent.ended() => {
                if checker.is_found_outdated(id) && disk.is_copied() {
                    // Its copy announced itself but never joined.
                    disk.mark_outdated();
                }
                if !disk.is_corrupt_or_outdated() {
                    checker.fail("goes_on", format!("{id} exited with an intact disk (start {life}), to rejoin beyond {beyond:?}"));
                } else if beyond.is_some() {
                    checker.log_step(|| format!("{id} was rolled back, and restarts beyond {beyond:?}"));
                    disk.rejoin();
                }
                return;
            }
            _ = changes.changed() => {}
        }
    }
}
