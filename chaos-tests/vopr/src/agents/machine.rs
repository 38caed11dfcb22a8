//! A simulated server, with the state that survives an agent restart or a power loss.

use super::flaw::{Flaw, FlawedGate, FlawedStore};
use super::invariants::Checker;
use super::net::{Net, Wire};
use super::time::{HostClock, Time};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use stead_node::kernel::gate::GateError;
use stead_node::kernel::gate::PacketGate;
use stead_node::storage::{Image, SimDisk, Store};
use stead_proto::flood::monitor::TrafficSeen;
use stead_proto::id::NodeId;
use stead_proto::lease::BootId;
use stead_proto::seed::Seed;
use stead_proto::time::{Instant, Span};
use stead_sim::mesh::equivocation::Equivocator;
use stead_sim::rng::Rng;
use tokio::sync::watch;

#[derive(Debug)]
pub struct Machine {
    pub id: NodeId,
    pub disk: SimDisk,
    pub clock: HostClock,
    pub gate: Gate,
    /// The result of its health checks.
    pub healthy: watch::Sender<bool>,
    /// Its sensor data.
    pub traffic: watch::Sender<TrafficSeen>,
    /// Set if the server is compromised and equivocates.
    pub equivocator: Arc<OnceLock<Equivocator>>,
    /// How many agents have run on it.
    pub lives: u64,
    /// The initial roster of a server that was added later.
    pub seed: Option<Seed>,
    /// A copy of its disk that the provider keeps.
    pub image: Option<Image>,
    /// The MAC address of the uplink. It moves with the disk, as if only the other hardware had been
    /// replaced.
    pub address: [u8; 6],
    boots: u64,
    run_dir: PathBuf,
    flaw: Option<Flaw>,
}

impl Machine {
    /// A freshly installed server. `run_dir` is its tmpfs.
    ///
    /// # Errors
    /// If `run_dir` cannot be created.
    pub fn new(
        id: NodeId,
        time: Time,
        rate: u64,
        sync: Duration,
        run_dir: PathBuf,
        checker: Checker,
        flaw: Option<Flaw>,
    ) -> std::io::Result<Self> {
        let by_wall = flaw == Some(Flaw::WallClockLease);
        let (disk, clock) = (SimDisk::default(), HostClock::new(time, rate, since_boot(id, 0), by_wall));
        disk.set_delay(sync);
        let gate = Gate { id, clock: clock.clone(), checker, life: 0, kernel: Arc::default() };
        std::fs::create_dir_all(&run_dir)?;
        Ok(Self {
            id,
            disk,
            clock,
            gate,
            healthy: watch::Sender::new(true),
            traffic: watch::Sender::default(),
            equivocator: Arc::default(),
            lives: 0,
            seed: None,
            image: None,
            address: [2, 0, 0, 0, 0, low(id)],
            boots: 0,
            run_dir,
            flaw,
        })
    }

    /// Power-cycles the server. Synced writes survive, and a random part of the others.
    ///
    /// # Errors
    /// If its tmpfs cannot be emptied.
    pub fn lose_power(&mut self, rng: &mut Rng) -> std::io::Result<()> {
        let kept = if rng.chance(500_000) { 0 } else { rng.place(self.disk.unsynced() + 1) };
        self.disk.crash(kept);
        self.gate.lose_power();
        self.boots += 1;
        self.clock.boot(since_boot(self.id, self.boots));
        std::fs::remove_dir_all(&self.run_dir)?;
        std::fs::create_dir_all(&self.run_dir)
    }

    /// Opens the disk for a starting agent.
    #[must_use]
    pub fn store(&self) -> Arc<dyn Store> {
        let store = self.disk.open();
        match self.flaw {
            Some(flaw) => Arc::new(FlawedStore::new(store, flaw)),
            None => Arc::new(store),
        }
    }

    /// A network handle that is valid until the agent restarts.
    #[must_use]
    pub fn wire(&self, net: &Net) -> Wire {
        Wire { me: self.id, life: self.lives, net: net.clone(), equivocator: self.equivocator.clone() }
    }

    /// A gate handle for a starting agent.
    #[must_use]
    pub fn gate_handle(&self) -> Box<dyn PacketGate> {
        let gate = self.gate.of_life(self.lives);
        match self.flaw {
            Some(flaw) => Box::new(FlawedGate { gate, flaw }),
            None => Box::new(gate),
        }
    }

    /// The path of the tmpfs.
    #[must_use]
    pub fn run_dir(&self) -> PathBuf {
        self.run_dir.clone()
    }

    #[must_use]
    pub fn boot_id(&self) -> BootId {
        BootId((u128::from(self.id.0) << 64 | u128::from(self.boots + 1)).to_be_bytes())
    }
}

const fn low(id: NodeId) -> u8 {
    let [low, ..] = id.0.to_le_bytes();
    low
}

/// The uptime in ns when the agent starts: about two hours, different for each node.
const fn since_boot(id: NodeId, boot: u64) -> u64 {
    (7_200 + id.0 * 7 + boot % 5) * 1_000_000_000
}

/// The kernel's gate. It closes at its deadline, whatever happens to the agent.
#[derive(Clone, Debug)]
pub struct Gate {
    id: NodeId,
    clock: HostClock,
    checker: Checker,
    /// The start number of the agent that owns this handle.
    life: u64,
    kernel: Arc<Mutex<Kernel>>,
}

#[derive(Debug, Default)]
struct Kernel {
    open: BTreeMap<IpAddr, Instant>,
    /// The start number of the running agent. Late calls from an earlier one are ignored.
    life: u64,
}

impl Gate {
    /// A handle for a starting agent.
    #[must_use]
    pub fn of_life(&self, life: u64) -> Self {
        self.lock().life = life;
        Self { life, ..self.clone() }
    }

    /// The agent is dead; the gate stays as it is.
    pub fn outlive(&self) {
        self.lock().life = 0;
    }

    fn lose_power(&self) {
        *self.lock() = Kernel::default();
        self.checker.closed(self.id);
    }

    fn lock(&self) -> MutexGuard<'_, Kernel> {
        self.kernel.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_ours(&self) -> bool {
        self.lock().life == self.life
    }
}

impl PacketGate for Gate {
    fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.lock().open.entry(address).or_insert(Instant::ZERO);
        Ok(())
    }

    fn bind(&mut self, _: IpAddr, _: &[u16]) -> Result<(), GateError> {
        Ok(())
    }

    fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.close(address)?;
        self.lock().open.remove(&address);
        Ok(())
    }

    fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
        if !self.is_ours() {
            return Ok(());
        }
        self.lock().open.insert(address, until);
        if until > self.clock.now() {
            self.checker.opened(self.id, self.clock.to_true_time(until));
        } else {
            self.checker.closed(self.id);
        }
        Ok(())
    }

    fn close(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.set(address, Instant::ZERO)
    }

    fn watched(&self) -> Vec<IpAddr> {
        self.lock().open.keys().copied().collect()
    }

    fn slack(&self) -> Span {
        Span::ZERO
    }
}
