//! Wires up the agent, on a real or a simulated host.
//!
//! **Invariant.** Store, network, clocks, gate and health checks are injected, and everything between them is
//! the same on both. Deliberately absent: direct use of the operating system.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use stead_proto::admin::FallbackSeen;
use stead_proto::codec;
use stead_proto::features::forwarding::Forwarding;
use stead_proto::id::NodeId;
use stead_proto::lease::{Boot, BootId, Rules};
use stead_proto::limits::{BACKUP_PLACES_MAX, COMMAND_FRAME_BYTES_MAX, DIRECTORIES_MAX, FILES_SERVERS_MAX};
use stead_proto::memory::{Memories, Memory};
use stead_proto::mesh::{Event, Mesh, Records, Start, Task, Uplink};
use stead_proto::readiness::ReadyWhen;
use stead_proto::recovery::Part;
use stead_proto::report::GateSeen;
use stead_proto::sign::SecretKey;
use stead_proto::state::State;
use stead_proto::time::Span;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::admin::Admin;
use super::endpoint::driver_queue::DriverHandle;
use super::endpoint::gate_control::GateControl;
use super::endpoint::holding_pages::Pages;
use super::error::AgentError;
use super::event_loop::event_queue::{EventQueue, StatusQuery};
use super::event_loop::promise_log::PromiseLog;
use super::event_loop::run::EventLoop;
use super::event_loop::task_queue::TaskQueue;
use super::event_loop::worker::Worker;
use super::flood::dead_man_timer::DeadManTimer;
use super::inbox::Inbox;
use super::peers::carrier::Carrier;
use super::peers::state_sync;
use super::peers::state_sync::{ISOLATIONS_KEY, MEMORIES_KEY, Prober};
use super::records_file::{self, RecordsFile};
use super::stored::history::HistoryFile;
use super::stored::machine::{INCARNATION_KEY, MACHINE_KEY, META_DEADLINE, Machine};
use super::stored::overrides::Overrides;
use super::stored::persist;
use crate::base::clock::Clock;
use crate::base::identity::Identity;
use crate::base::systemd::Systemd;
use crate::consensus::Consensus;
use crate::features::{Links, Reads, jobs, release};
use crate::kernel::gate::PacketGate;
use crate::transport::{Datagram, Directory, Inbound};

pub(super) const EVENTS_MAX: usize = 512;
const TASKS_MAX: usize = 128;
const QUERIES_MAX: usize = 16;
/// Addresses of rejected connections queued for the recovery notifier.
const REJECTED_CONNECTIONS_MAX: usize = 4;

/// The agent's dependencies.
pub(super) struct Parts<P> {
    pub(super) me: NodeId,
    pub(super) key: SecretKey,
    /// For logins to the other servers. `None` in simulations, which have no sshd.
    pub(super) identity: Option<Identity>,
    pub(super) links: Links,
    /// The encoded genesis.
    pub(super) genesis: Arc<[u8]>,
    pub(super) overrides: Overrides,
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) consensus: Arc<Consensus>,
    /// Whether Raft may send and receive. The worker sets it.
    pub(super) joined: Arc<AtomicBool>,
    /// The store's position before this start, from [`begin_incarnation`].
    pub(super) own: Memory,
    pub(super) run_dir: PathBuf,
    pub(super) data_dir: PathBuf,
    pub(super) boot: Boot,
    /// The boot in which the previous agent ran, if that is known.
    pub(super) boot_before: Option<BootId>,
    pub(super) election_timeout: Span,
    pub(super) seed: u64,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) carrier: Arc<dyn Carrier>,
    pub(super) directory: Directory,
    pub(super) datagrams: mpsc::Receiver<Datagram>,
    pub(super) messages: mpsc::Receiver<Inbound>,
    pub(super) events: (mpsc::Sender<Event>, mpsc::Receiver<Event>),
    pub(super) gate: Option<Box<dyn PacketGate>>,
    pub(super) gate_seen: GateSeen,
    pub(super) uplink: Uplink,
    pub(super) ready_when: ReadyWhen,
    /// `None` if the machine cannot be identified.
    pub(super) machine: Option<Machine>,
    /// A store has this as its machine if no IP address was known to take its place.
    pub(super) mac: Option<Machine>,
    pub(super) driver: DriverHandle,
    pub(super) forwarding: watch::Sender<Arc<Forwarding>>,
    pub(super) prober: P,
    pub(super) levels: watch::Receiver<Vec<FallbackSeen>>,
    /// The system vendor in the DMI data of this machine.
    pub(super) vendor: String,
    pub(super) history_file: HistoryFile,
}

/// An assembled agent: its loops, which the caller must run, and its output channels.
pub(super) struct Assembled {
    pub(super) event_loop: EventLoop,
    pub(super) event_queue: EventQueue,
    pub(super) worker: Worker,
    pub(super) worker_tasks: mpsc::Receiver<Task>,
    pub(super) admin: Admin,
    pub(super) dead_man_timer: DeadManTimer,
    /// The isolated nodes.
    pub(super) isolated: watch::Receiver<BTreeSet<NodeId>>,
    /// The newest state, once the directory has it.
    pub(super) followed: watch::Receiver<Arc<State>>,
    /// The addresses of connections that were rejected for their key.
    pub(super) rejected_connections: mpsc::Receiver<std::net::SocketAddr>,
    /// This node's role in a recovery.
    pub(super) recoveries: mpsc::Receiver<Part>,
    pub(super) reads: Reads,
}

/// Reads the store's position and increments its incarnation.
pub(super) async fn begin_incarnation(consensus: &Consensus) -> Result<Memory, AgentError> {
    let status = consensus.status();
    let incarnation = read_meta::<u64>(consensus, INCARNATION_KEY)?.unwrap_or_default();
    let own =
        Memory { incarnation, term: status.vote_term, durable: consensus.known_log(), ..Memory::default() };
    let bytes = codec::encode(&(incarnation + 1), COMMAND_FRAME_BYTES_MAX).unwrap_or_default();
    let written = timeout(META_DEADLINE, consensus.meta_put(INCARNATION_KEY, &bytes)).await;
    written.map_err(|_| AgentError::Ended("a disk operation"))??;
    Ok(own)
}

fn read_meta<T: serde::de::DeserializeOwned>(
    consensus: &Consensus,
    key: &str,
) -> Result<Option<T>, AgentError> {
    let Some(bytes) = consensus.meta_get(key)? else { return Ok(None) };
    let value = codec::decode(&bytes, COMMAND_FRAME_BYTES_MAX);
    value.map(Some).map_err(|source| AgentError::Fact { key: key.into(), source })
}

/// Builds the agent and starts its background tasks. They must not end before the agent.
pub(super) fn assemble<P: Prober>(parts: Parts<P>, tasks: &mut JoinSet<()>) -> Result<Assembled, AgentError> {
    let Parts { me, states, consensus, own, clock, carrier, directory, history_file, .. } = parts;
    let (event_sender, events) = parts.events;
    let state = parts.overrides.view(states.borrow().clone());
    let now = clock.now();
    let (records, found) = RecordsFile::open::<Records>(&parts.run_dir.join(records_file::NAME))?;
    let machine_before = read_meta::<Machine>(&consensus, MACHINE_KEY)?;
    let is_same_machine = machine_before.is_some() && [parts.machine, parts.mac].contains(&machine_before);
    let boot_before = parts.boot_before.filter(|_| is_same_machine);
    let forgotten_at = parts.boot.last_forgotten_promise(Rules::SOUND, boot_before, now);
    let records_now =
        Records::resume(found, parts.boot.id, own.durable.1, own.incarnation == 0, forgotten_at);
    let promise_log = PromiseLog::resume(&records_now, now);
    let moved = parts.machine.is_some() && machine_before.is_some() && !is_same_machine;
    let mesh = Mesh::new(
        now,
        Start {
            me,
            key: parts.key,
            state: state.clone(),
            records: records_now,
            incarnation: own.incarnation + 1,
            own,
            memories: read_meta(&consensus, MEMORIES_KEY)?.unwrap_or_default(),
            stored_isolations: read_meta(&consensus, ISOLATIONS_KEY)?.unwrap_or_default(),
            election_timeout: parts.election_timeout,
            seed: parts.seed,
            gate: parts.gate_seen,
            uplink: parts.uplink,
            ready_when: parts.ready_when,
            moved,
        },
    );
    let (query_sender, queries) = mpsc::channel::<StatusQuery>(QUERIES_MAX);
    let (task_sender, worker_tasks) = mpsc::channel::<Task>(TASKS_MAX);
    let (isolated_sender, isolated) = watch::channel(BTreeSet::new());
    let (rejected_sender, rejected_connections) = mpsc::channel(REJECTED_CONNECTIONS_MAX);
    let (dump_sender, dump_reads) = mpsc::channel(BACKUP_PLACES_MAX);
    let (file_sender, file_reads) = mpsc::channel(DIRECTORIES_MAX * FILES_SERVERS_MAX);
    let (release_sender, release_reads) = mpsc::channel(release::QUESTIONS_MAX);
    let (recovery_sender, recoveries) = mpsc::channel(1);
    let (dead_man_timer, joined) = (DeadManTimer::default(), parts.joined);
    let event_loop = EventLoop {
        clock: clock.clone(),
        me,
        mesh,
        records,
        gate: GateControl::new(parts.gate),
        guards: jobs::Guards::beside(&parts.run_dir),
        driver: parts.driver,
        carrier: carrier.clone(),
        promise_log,
        worker: TaskQueue::new(task_sender),
        peers: Vec::new(),
        unwritten: None,
        withheld: BTreeSet::new(),
        dead_man_timer: dead_man_timer.clone(),
        directory: directory.clone(),
        isolated: isolated_sender,
        forwarding: parts.forwarding,
        systemd: Systemd::of_this_process(now),
    };
    let event_queue = EventQueue::new(clock.clone(), parts.datagrams, events, queries);
    let admin = Admin {
        me,
        consensus: consensus.clone(),
        carrier: carrier.clone(),
        state: states.clone(),
        queries: query_sender,
        events: event_sender.clone(),
        genesis: parts.genesis,
        levels: parts.levels,
        vendor: parts.vendor,
        history_file: history_file.clone(),
        recoveries: recovery_sender,
        links: parts.links.clone(),
        data_dir: parts.data_dir.clone(),
    };
    let inbox = Inbox {
        consensus: consensus.clone(),
        admin: admin.clone(),
        events: event_sender.clone(),
        joined: joined.clone(),
        rejected_connections: rejected_sender,
        dump_reads: dump_sender,
        file_reads: file_sender,
        release_reads: release_sender,
    };

    tasks.spawn(inbox.run(parts.messages));
    tasks.spawn(state_sync::round_trips(carrier.clone(), event_sender.clone()));
    tasks.spawn(state_sync::raft(consensus.clone(), clock, parts.election_timeout, event_sender.clone()));
    let (followed_sender, followed) = watch::channel(state);
    let newest = states.clone();
    tasks.spawn(state_sync::state(
        me,
        parts.overrides,
        states,
        directory,
        followed_sender,
        parts.prober,
        event_sender.clone(),
    ));
    let (memories, newest_memories) = watch::channel(Memories::default());
    tasks.spawn(persist::run(consensus.clone(), MEMORIES_KEY, newest_memories));
    let (stored_isolations, newest_isolations) = watch::channel(Vec::new());
    tasks.spawn(persist::run(consensus.clone(), ISOLATIONS_KEY, newest_isolations));
    let worker = Worker {
        consensus,
        carrier,
        events: event_sender,
        states: newest,
        joined,
        machine: parts.machine,
        started: now,
        pages: Pages::new(parts.links.tls_keys.clone()),
        links: parts.links,
        identity: parts.identity,
        data_dir: parts.data_dir,
        history_file,
        memories,
        stored_isolations,
    };
    Ok(Assembled {
        event_loop,
        event_queue,
        worker,
        worker_tasks,
        admin,
        dead_man_timer,
        isolated,
        followed,
        rejected_connections,
        recoveries,
        reads: Reads { dumps: dump_reads, files: file_reads, release: release_reads },
    })
}
