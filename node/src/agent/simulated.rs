//! An agent on a simulated host: the same loops on a given store, network, clock and gate, all in one runtime.
//!
//! **Invariant.** Only the layers below the agent are simulated: [`Carrier`], [`Store`], [`PacketGate`],
//! [`Clock`], and the few tasks that would touch the real machine. Deliberately absent: fault injection, and
//! checks of the agent's behaviour.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::future::{BoxFuture, FutureExt as _};
use stead_proto::flood::monitor::TrafficSeen;
use stead_proto::genesis::Genesis;
use stead_proto::id::{Name, NodeId};
use stead_proto::lease::BootId;
use stead_proto::memory::Memory;
use stead_proto::mesh::{Event, Task, Uplink};
use stead_proto::readiness::ReadyWhen;
use stead_proto::report::{GateSeen, ServiceSeen};
use stead_proto::seed::Seed;
use stead_proto::service::Service;
use stead_proto::sign::SecretKey;
use stead_proto::site::Site;
use stead_proto::state::State;
use stead_proto::time::Span;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use zeroize::Zeroizing;

use super::assembly::{Assembled, EVENTS_MAX, Parts, assemble, begin_incarnation};
use super::endpoint::driver_queue;
use super::error::AgentError;
pub use super::peers::carrier::Carrier;
use super::peers::rpc::PeerRaftClient;
use super::peers::state_sync::{Prober, accepted_keys};
use super::stored::history::HistoryFile;
use super::stored::overrides::Overrides;
use super::stored::replica::{StateElectors, StateReplica};
use crate::base::clock::Clock;
use crate::consensus::{Compaction, Consensus, Replica, ReplicaError, Settings, Timing, Wanted};
use crate::features::Links;
use crate::kernel::gate::PacketGate;
use crate::service::ServiceError;
use crate::storage::{Create, Store};
use crate::transport::{Datagram, Directory, Inbound, Inboxes};

const DATAGRAMS_MAX: usize = 256;
const MESSAGES_MAX: usize = 64;

/// Observes each node's applied commands and tasks as they happen.
pub trait Witness: Send + Sync + 'static {
    /// Called after `node` has applied `command`, with the resulting state.
    fn applied(&self, node: NodeId, index: u64, command: &[u8], state: &State);
    /// Called for each task that the node's core gives to its worker.
    fn wanted(&self, node: NodeId, task: &Task);
}

/// A simulated agent's environment.
pub struct Host {
    pub me: NodeId,
    pub key_seed: [u8; 32],
    pub genesis: Genesis,
    pub store: Arc<dyn Store>,
    /// A directory that a reboot empties.
    pub run_dir: PathBuf,
    /// Differs from boot to boot.
    pub boot: BootId,
    /// Differs from machine to machine.
    pub machine: [u8; 6],
    pub carrier: Arc<dyn Carrier>,
    pub clock: Arc<dyn Clock>,
    pub gate: Box<dyn PacketGate>,
    pub timing: Timing,
    pub compaction: Compaction,
    /// Whether the site's services are healthy on this host.
    pub healthy: watch::Receiver<bool>,
    /// The sensor readings.
    pub traffic: watch::Receiver<TrafficSeen>,
    /// Differs from start to start.
    pub seed: u64,
    pub witness: Arc<dyn Witness>,
    /// The roster at the node's admission; `None` for genesis members.
    pub roster: Option<Seed>,
    /// When it agrees to a higher mesh version.
    pub ready_when: ReadyWhen,
}

/// A running agent. Dropping it acts like `kill -9`.
pub struct Agent {
    /// The simulated network delivers messages here.
    pub inboxes: Inboxes,
    pub directory: Directory,
    pub consensus: Arc<Consensus>,
    /// The newest state.
    pub states: watch::Receiver<Arc<State>>,
    tasks: JoinSet<()>,
    worker: JoinHandle<Option<Memory>>,
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

impl Agent {
    /// Starts an agent in the same sequence as on a real machine.
    ///
    /// # Errors
    /// [`AgentError`], as [`run`](super::run).
    pub fn start(host: Host) -> BoxFuture<'static, Result<Self, AgentError>> {
        // Boxed, so that the agent is compiled in this crate, with its optimisation level.
        Self::begin(host).boxed()
    }

    async fn begin(host: Host) -> Result<Self, AgentError> {
        let genesis_bytes = host.genesis.encode().map_err(|source| AgentError::Genesis {
            path: PathBuf::from("simulated"),
            source: source.into(),
        })?;
        let cluster = host.genesis.cluster().map_err(|source| AgentError::Genesis {
            path: PathBuf::from("simulated"),
            source: source.into(),
        })?;
        let key = || SecretKey::from_seed(&Zeroizing::new(host.key_seed));
        let state = State::begin(cluster, &host.genesis);
        let overrides = Overrides { seed: host.roster, recovery: None };
        let directory = Directory::new(accepted_keys(&overrides.view(Arc::new(state.clone()))));
        let (replica, states) = StateReplica::new(state);
        let replica = Watched { replica, states: states.clone(), me: host.me, witness: host.witness.clone() };
        let settings = Settings {
            dir: PathBuf::new(),
            cluster,
            me: host.me.0,
            create: Create::IfAbsent,
            timing: host.timing,
            compaction: host.compaction,
            key: Arc::new(key()),
            electors: Arc::new(StateElectors { states: states.clone(), overrides: overrides.clone() }),
            clock: host.clock.clone(),
        };
        let joined = Arc::new(AtomicBool::new(false));
        let raft_client = PeerRaftClient { carrier: host.carrier.clone(), joined: joined.clone() };
        let consensus = Arc::new(Consensus::open_on(host.store, settings, replica, raft_client).await?);
        consensus.set_admission_term(overrides.seed.as_ref().map_or(0, |seed| seed.term));
        let own = begin_incarnation(&consensus).await?;
        let voters = host.genesis.voters();
        if voters.contains(&host.me) {
            consensus.initialize(voters.into_iter().map(|id| id.0).collect()).await?;
        }
        let (datagram_sender, datagrams) = mpsc::channel::<Datagram>(DATAGRAMS_MAX);
        let (message_sender, messages) = mpsc::channel::<Inbound>(MESSAGES_MAX);
        let (event_sender, events) = mpsc::channel::<Event>(EVENTS_MAX);
        let (_, levels) = watch::channel(Vec::new());
        // Driver jobs are discarded: the gate alone decides which node answers.
        let (driver, _) = driver_queue::channel();
        let health =
            Health { healthy: host.healthy.clone(), probed: BTreeMap::new(), events: event_sender.clone() };
        let traffic_events = event_sender.clone();
        let election_timeout =
            Span::from_ms(u64::try_from(host.timing.election_timeout.as_millis()).unwrap_or(u64::MAX));
        let parts = Parts {
            me: host.me,
            key: key(),
            identity: None,
            links: Links::default(),
            genesis: genesis_bytes.into(),
            overrides,
            states: states.clone(),
            consensus: consensus.clone(),
            joined,
            own,
            data_dir: host.run_dir.clone(),
            history_file: HistoryFile::open(host.run_dir.join("history")),
            run_dir: host.run_dir,
            boot: stead_proto::lease::Boot { id: host.boot, began: host.clock.now() },
            boot_before: None,
            election_timeout,
            seed: host.seed,
            clock: host.clock,
            carrier: host.carrier,
            directory: directory.clone(),
            datagrams,
            messages,
            events: (event_sender, events),
            gate: Some(host.gate),
            gate_seen: GateSeen { rung: "simulated".into(), slack_ms: 0, shortfalls: Vec::new() },
            uplink: Uplink::NoProbe,
            ready_when: host.ready_when,
            machine: Some(host.machine),
            mac: None,
            driver,
            prober: health,
            levels,
            forwarding: watch::Sender::default(),
            vendor: String::new(),
        };
        let mut tasks = JoinSet::new();
        let worker = run(assemble(parts, &mut tasks)?, host.me, host.witness, &mut tasks);
        tasks.spawn(watch_traffic(host.traffic, traffic_events));
        Ok(Self {
            inboxes: Inboxes { datagrams: datagram_sender, messages: message_sender },
            directory,
            consensus,
            states,
            tasks,
            worker,
        })
    }

    /// Waits until the agent exits. Returns the recorded position if its store was rolled back, or `None` if
    /// an essential task ended.
    pub async fn ended(&mut self) -> Option<Memory> {
        tokio::select! {
            lost = &mut self.worker => return lost.ok().flatten(),
            _ = self.tasks.join_next() => {}
        }
        // The task that feeds the worker ends with it, and may be seen first.
        if self.worker.is_finished() { (&mut self.worker).await.ok().flatten() } else { None }
    }
}

/// Starts the loops, with a worker that has no external side effects.
fn run(
    agent: Assembled,
    me: NodeId,
    witness: Arc<dyn Witness>,
    tasks: &mut JoinSet<()>,
) -> JoinHandle<Option<Memory>> {
    let Assembled { event_loop, event_queue, worker, mut worker_tasks, .. } = agent;
    let events = worker.events.clone();
    let (sender, receiver) = mpsc::channel(1);
    tasks.spawn(event_loop.run(event_queue));
    tasks.spawn(async move {
        while let Some(task) = worker_tasks.recv().await {
            witness.wanted(me, &task);
            let Some(task) = filter_side_effects(task, &events).await else { continue };
            if sender.send(task).await.is_err() {
                return;
            }
        }
    });
    tokio::spawn(worker.run(receiver))
}

/// Filters out or fakes the tasks with external side effects.
async fn filter_side_effects(task: Task, events: &mpsc::Sender<Event>) -> Option<Task> {
    // The core repeats a check that gets no answer.
    if matches!(task, Task::HoldingPage { .. } | Task::AppendHistory(_) | Task::Check(_) | Task::Swap { .. })
    {
        return None;
    }
    let answer = if let Task::Notify(notification) = task {
        Event::Notified { to: notification.to, failed: None }
    } else if let Task::Fence(order) = task {
        Event::Fenced { node: order.node, epoch: order.epoch, failed: None }
    } else {
        return Some(task);
    };
    let _ = events.send(answer).await;
    None
}

/// A replica that reports each applied command to the observer.
struct Watched {
    replica: StateReplica,
    states: watch::Receiver<Arc<State>>,
    me: NodeId,
    witness: Arc<dyn Witness>,
}

impl Replica for Watched {
    fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8> {
        let outcome = self.replica.apply(index, command);
        self.witness.applied(self.me, index, command, &self.states.borrow());
        outcome
    }

    fn wanted(&self, commands: &[(u64, &[u8])]) -> Option<Wanted> {
        self.replica.wanted(commands)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.replica.snapshot()
    }

    fn check(&self, index: u64, bytes: &[u8]) -> Result<(), ReplicaError> {
        self.replica.check(index, bytes)
    }

    fn restore(&mut self, index: u64, bytes: &[u8]) -> Result<(), ReplicaError> {
        self.replica.restore(index, bytes)
    }
}

/// Reports the host's health flag for every service.
struct Health {
    healthy: watch::Receiver<bool>,
    probed: BTreeMap<Name, tokio::task::AbortHandle>,
    events: mpsc::Sender<Event>,
}

impl Prober for Health {
    async fn probe(&mut self, services: Vec<Service>, _site: &Site) -> Result<(), ServiceError> {
        let names: Vec<Name> = services.into_iter().map(|service| service.name).collect();
        self.probed.retain(|name, task| {
            let stays = names.contains(name);
            if !stays {
                task.abort();
            }
            stays
        });
        for name in names {
            if !self.probed.contains_key(&name) {
                let task = tokio::spawn(tell(name.clone(), self.healthy.clone(), self.events.clone()));
                self.probed.insert(name, task.abort_handle());
            }
        }
        Ok(())
    }

    fn probed(&self) -> Vec<Name> {
        self.probed.keys().cloned().collect()
    }
}

impl Drop for Health {
    fn drop(&mut self) {
        self.probed.values().for_each(tokio::task::AbortHandle::abort);
    }
}

async fn watch_traffic(mut traffic: watch::Receiver<TrafficSeen>, events: mpsc::Sender<Event>) {
    loop {
        let seen = Box::new(traffic.borrow_and_update().clone());
        let told = events.send(Event::Traffic { seen, urgent: true }).await;
        if told.is_err() || traffic.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn tell(name: Name, mut healthy: watch::Receiver<bool>, events: mpsc::Sender<Event>) {
    loop {
        let seen = match *healthy.borrow_and_update() {
            true => ServiceSeen::Healthy,
            false => ServiceSeen::Down("injected fault".into()),
        };
        let told = events.send(Event::Service { name: name.clone(), seen: Some(seen) }).await;
        if told.is_err() || healthy.changed().await.is_err() {
            return;
        }
    }
}
