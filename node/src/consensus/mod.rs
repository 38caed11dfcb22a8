//! The replicated log: openraft on top of [`crate::storage`]. Commands are opaque bytes.
//!
//! ```text
//! propose ─▶ openraft ─▶ log_store ─▶ flusher ─▶ Store        handle ─▶ gate ─▶ openraft
//!               │  └──▶ machine ─▶ Replica                    openraft ─▶ client ─▶ gate ─▶ openraft
//! ```
//!
//! **Invariant.** When [`Consensus::propose`] returns `Ok`, the command is durable on a majority. Only
//! messages that passed the gate reach openraft. A full disk stops only new writes.
//!
//! Deliberately absent: deciding *when* to campaign (openraft's timer is off; the agent calls
//! [`Consensus::campaign`] after its pre-vote), which nodes may be members, and what a command means.

mod checkpoints;
mod client;
mod elections;
mod error;
mod flusher;
#[cfg(feature = "hostile")]
mod fuzz;
mod gate;
mod inbound;
mod log_store;
mod machine;
mod membership;
mod membership_rules;
mod monitor;
mod propose;
mod quorum_contact;
mod regroup;
mod rejoin;
mod reload;
mod snapshot_check;
mod status;
mod stopping;
mod terms;
mod types;
mod wire;

pub use client::{RaftClient, RaftClientError};
pub use elections::Electors;
pub use error::HandleError;
pub use flusher::Disk;
#[cfg(feature = "hostile")]
pub use fuzz::reads;
pub use gate::GateError;
pub use membership::{MembershipError, Progress};
pub use propose::ProposeError;
pub use regroup::{LogRecovery, LogRecoveryOutcome, has_begun, is_log_recovered, regroup};
pub use reload::ReloadError;
pub use status::{Role, Status};
pub use types::{Replica, ReplicaError, STATE_BYTES_MAX, Wanted};

use self::checkpoints::Checkpoints;
use self::client::{Admitted, Peers};
use self::elections::Elections;
use self::flusher::{Durability, Flusher};
use self::log_store::LogStore;
use self::machine::{Machine, Raft};
use self::quorum_contact::QuorumContact;
use self::status::Source;
use self::terms::Terms;
use self::types::{SharedReplica, Vote};
use self::wire::{Ballot, EntryId, LogEntry, Members, Payload};
use crate::base::clock::Clock;
use crate::storage::{Create, Op, SledStore, Store, StoreError, Tree};
use futures_util::future::{BoxFuture, FutureExt as _};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::rt::WatchReceiver as _;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use std::collections::BTreeSet;
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::TERM_MAX;
use stead_proto::sign::SecretKey;
use stead_proto::time::Span;
use tokio::sync::{RwLock, Semaphore, watch};

/// The size limit of one local metadata value. Stored isolations contain whole reports.
pub const META_BYTES_MAX: usize = stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
/// The timeout for a snapshot transfer.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(30);
/// Entries in one message (their bytes are limited, too).
const BATCH_ENTRIES_MAX: u64 = 256;
/// How long a shutdown waits for the disk.
const SHUTDOWN_DEADLINE: Duration = Duration::from_secs(5);

/// An ID that no node has.
const NO_NODE: u64 = 0;
/// What openraft takes for the leader of term 0, which appends the first entry. It ignores writes under a vote below that for the node
/// itself, so this ID is above all others. On the disk and on the wire, it is [`NO_NODE`].
const FOUNDER: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// A leader's heartbeat, and the time that one append may take.
    pub heartbeat: Duration,
    /// How long followers refuse other candidates after they heard from a leader; at least three heartbeats.
    pub election_timeout: Duration,
}

/// When the log is compacted into a snapshot, and how much is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compaction {
    /// Entries since the last snapshot.
    pub entries: u64,
    /// Bytes of entries since the last snapshot.
    pub bytes: u64,
    /// Entries before the snapshot that stay in the log, for followers that lag a little.
    pub keep: u64,
    /// Above this log size, the kept entries are purged too.
    pub log_bytes_max: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self { entries: 4_000, bytes: 4 * 1024 * 1024, keep: 1_000, log_bytes_max: 32 * 1024 * 1024 }
    }
}

#[derive(Debug, Clone)]
pub struct Settings {
    /// The directory of the store.
    pub dir: PathBuf,
    pub cluster: ClusterId,
    /// This node; never 0.
    pub me: u64,
    /// Whether this is the node's first start.
    pub create: Create,
    pub timing: Timing,
    pub compaction: Compaction,
    /// The node's roster key, which signs its votes.
    pub key: Arc<SecretKey>,
    pub electors: Arc<dyn Electors>,
    pub clock: Arc<dyn Clock>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("timing: {0}. Make the election timeout at least three heartbeats")]
    Timing(String),
    /// openraft ended, or never started.
    #[error("consensus has stopped on this node: {0}. See the log for the cause, then restart the agent")]
    Stopped(String),
    #[error("this node is not an initial voter: it must be added as a member")]
    NotAVoter,
    #[error("local metadata has {0} bytes, but the limit is {META_BYTES_MAX}")]
    TooLong(usize),
    #[error("timed out")]
    Timeout,
}

/// Consensus on one node.
pub struct Consensus {
    me: u64,
    timing: Timing,
    raft: Raft,
    store: Arc<dyn Store>,
    replica: SharedReplica,
    /// The state before any entry.
    initial: Vec<u8>,
    checkpoints: Checkpoints,
    raft_client: Arc<dyn RaftClient>,
    flusher: Flusher,
    thread: Mutex<Option<JoinHandle<()>>>,
    source: Source,
    admitted: Arc<Admitted>,
    elections: Arc<Elections>,
    terms: Arc<Terms>,
    changes: watch::Receiver<Status>,
    monitor: tokio::task::JoinHandle<()>,
    changing_members: Arc<Semaphore>,
    /// Proposals share this lock. A membership change holds it exclusively until it is appended.
    membership_lock: Arc<RwLock<()>>,
    appending: tokio::sync::Mutex<()>,
    /// Nodes that are rejected as leader.
    rejected_leaders: std::sync::RwLock<BTreeSet<u64>>,
    /// Isolated nodes.
    isolated: std::sync::RwLock<BTreeSet<NodeId>>,
    proposals: Semaphore,
    requests: Semaphore,
    /// The end of the log, (term, index), up to which this node may have forgotten entries that it acknowledged.
    forgotten: (u64, u64),
}

impl Consensus {
    /// Opens the store on the disk and starts.
    ///
    /// # Errors
    /// [`ConsensusError`]. Store errors include the remedy.
    pub async fn open(
        settings: Settings,
        replica: impl Replica,
        raft_client: impl RaftClient,
    ) -> Result<Self, ConsensusError> {
        let Settings { dir, cluster, me, create, .. } = settings.clone();
        let open = tokio::task::spawn_blocking(move || SledStore::open(&dir, cluster, me, create));
        let store = open.await.map_err(|error| ConsensusError::Stopped(error.to_string()))??;
        Self::open_on(Arc::new(store), settings, replica, raft_client).await
    }

    /// Starts on an open store. `dir` and `create` in `settings` are ignored.
    ///
    /// # Errors
    /// [`ConsensusError`], as [`Consensus::open`].
    pub async fn open_on(
        store: Arc<dyn Store>,
        settings: Settings,
        replica: impl Replica,
        raft_client: impl RaftClient,
    ) -> Result<Self, ConsensusError> {
        Self::start(store, settings, SharedReplica::new(replica), Arc::new(raft_client)).await
    }

    /// Boxed and not generic, so that openraft is compiled once here instead of in every caller.
    fn start(
        store: Arc<dyn Store>,
        settings: Settings,
        replica: SharedReplica,
        raft_client: Arc<dyn RaftClient>,
    ) -> BoxFuture<'static, Result<Self, ConsensusError>> {
        Self::begin(store, settings, replica, raft_client).boxed()
    }

    async fn begin(
        store: Arc<dyn Store>,
        settings: Settings,
        replica: SharedReplica,
        raft_client: Arc<dyn RaftClient>,
    ) -> Result<Self, ConsensusError> {
        let Settings { me, timing, compaction, cluster, key, electors, clock, .. } = settings;
        let config = Arc::new(config(cluster, timing, compaction)?);
        let (flusher, thread) = Flusher::start(store.clone())
            .map_err(|source| StoreError::io("start a thread for", "store".as_ref(), source))?;
        let log = LogStore::open(store.clone(), flusher.clone())?;
        let initial = replica.lock().snapshot();
        let checkpoints = Checkpoints::open(store.as_ref(), flusher.clone(), compaction)?;
        let machine = Machine::open(store.clone(), replica.clone(), checkpoints.clone())?;
        check_no_gap(&log, &machine)?;
        let elections = Elections::open(me, cluster, key, electors, store.as_ref(), flusher.clone())?;
        let (contact, admitted, elections) =
            (Arc::new(QuorumContact::new(clock.clone())), Arc::new(Admitted::default()), Arc::new(elections));
        let peers = Peers {
            me,
            raft_client: raft_client.clone(),
            contact: contact.clone(),
            admitted: admitted.clone(),
            elections: elections.clone(),
        };
        let raft = Raft::new(me, config, peers, log.clone(), machine)
            .await
            .map_err(|fatal| ConsensusError::Stopped(fatal.to_string()))?;
        elections.watch(raft.metrics());
        let source = Source {
            me,
            metrics: raft.metrics(),
            data: raft.data_metrics(),
            disk: flusher.disk(),
            log,
            contact,
        };
        let vote_term = source.log.durable_vote().0;
        let terms = Arc::new(Terms::new(clock, vote_term));
        let forgotten = rejoin::read(store.as_ref(), vote_term)?;
        let (changes, monitor) =
            monitor::start(raft.clone(), source.clone(), terms.clone(), flusher.clone(), compaction);
        Ok(Self {
            me,
            timing,
            raft,
            store,
            replica,
            initial,
            checkpoints,
            raft_client,
            flusher,
            thread: Mutex::new(thread),
            source,
            admitted,
            elections,
            terms,
            changes,
            monitor,
            changing_members: Arc::new(Semaphore::new(1)),
            membership_lock: Arc::default(),
            appending: tokio::sync::Mutex::default(),
            proposals: Semaphore::new(propose::PROPOSALS_MAX),
            rejected_leaders: std::sync::RwLock::default(),
            isolated: std::sync::RwLock::default(),
            requests: Semaphore::new(inbound::REQUESTS_MAX),
            forgotten,
        })
    }

    /// Forms the mesh. Every initial voter calls this with the same set, then one of them campaigns.
    /// Idempotent.
    ///
    /// The first entry is appended as if by a leader of term 0. openraft's `initialize` would start an
    /// election on all nodes at once, and the gate would lock out a loser with a higher vote.
    ///
    /// # Errors
    /// [`ConsensusError::NotAVoter`] or [`ConsensusError::Stopped`].
    pub async fn initialize(&self, voters: BTreeSet<u64>) -> Result<(), ConsensusError> {
        if !voters.contains(&self.me) {
            return Err(ConsensusError::NotAVoter);
        }
        if self.source.log.last_durable().is_some() {
            return Ok(());
        }
        let members = Members { voters: vec![voters.clone()], nodes: voters };
        let first =
            LogEntry { id: EntryId { term: 0, node: NO_NODE, index: 0 }, payload: Payload::Members(members) };
        let initial = AppendEntriesRequest {
            vote: Vote::new_committed(0, FOUNDER),
            prev_log_id: None,
            entries: vec![first.into()],
            leader_commit: None,
        };
        // A higher vote means that the mesh was formed meanwhile: its leader sends the same entry.
        let appended = self.raft.append_entries(initial).await;
        appended.map(drop).map_err(|error| ConsensusError::Stopped(error.to_string()))
    }

    /// Starts an election with this node as candidate. Raises the term, if possible above `highest_term`, the
    /// highest term that a voter reports. Does nothing on a leader, a learner, or a restored node that still
    /// lacks entries.
    ///
    /// # Errors
    /// [`ConsensusError::Stopped`].
    pub async fn campaign(&self, highest_term: u64) -> Result<(), ConsensusError> {
        if !self.may_vote_for(self.source.log.last_durable().as_ref()) {
            return Ok(());
        }
        let ended = |error: String| ConsensusError::Stopped(error);
        let above = self.terms.above(highest_term);
        if above > self.source.ballot().term && self.status().role != Role::Leader {
            let last = self.source.data.borrow_watched().last_log;
            // Vote for this node in that term, so that openraft campaigns in the next.
            let vote = VoteRequest::new(Vote::new(above, self.me), last);
            self.raft.vote(vote).await.map_err(|error| ended(error.to_string()))?;
        }
        self.raft.trigger().elect(false).await.map_err(|fatal| ended(fatal.to_string()))
    }

    /// Accepts answers that carry a vote for `leader` in `term`, without a certificate.
    ///
    /// After a failed campaign, a node's vote is above the leader's. It refuses the leader's entries, and the
    /// leader ignores these unproven refusals. Once the leader's agent admits that vote, the leader steps
    /// down at the next refusal, and an election above both terms follows.
    pub fn admit(&self, term: u64, leader: u64) {
        if term <= TERM_MAX {
            self.admitted.raise(Ballot { term, node: leader, committed: true });
        }
    }

    /// Sets the mesh's `term` at this node's admission, as stated by the operator. A node that has never
    /// voted knows no term, so the gate measures jumps from this one.
    pub fn set_admission_term(&self, term: u64) {
        self.terms.led(term);
    }

    /// Rejects these nodes as leaders until the next call, so that another node is elected. If this node is
    /// one of them, it stops its heartbeats, and takes proposals only until the election timeout has passed without an answer.
    pub fn reject_as_leaders(&self, nodes: BTreeSet<u64>) {
        self.raft.runtime_config().heartbeat(!nodes.contains(&self.me));
        *self.rejected_leaders.write().unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// Records that `node` is isolated. It counts as one of the tolerated faulty nodes.
    pub fn distrust(&self, node: u64) {
        self.isolated.write().unwrap_or_else(PoisonError::into_inner).insert(NodeId(node));
    }

    /// Cheap to call.
    #[must_use]
    pub fn status(&self) -> Status {
        self.source.status()
    }

    /// Watches the status, except for [`Status::quorum_acked_ms_ago`], which is always `None` here.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Status> {
        self.changes.clone()
    }

    /// Whether a majority has acknowledged leader messages that this node sent within `age_max`. No other
    /// leader can have been elected before they were sent.
    #[must_use]
    pub fn is_fresh_leader(&self, age_max: Span) -> bool {
        self.source.contact_age().is_some_and(|age| age <= age_max)
    }

    /// On a fresh leader: whether `node` has almost all committed entries.
    #[must_use]
    pub fn caught_up(&self, node: u64) -> bool {
        membership::caught_up(&self.source.metrics.borrow_watched(), node)
    }

    /// Waits until entry `index` is applied on this node.
    ///
    /// # Errors
    /// [`ConsensusError::Timeout`] or [`ConsensusError::Stopped`].
    pub async fn await_applied(&self, index: u64, deadline: Duration) -> Result<(), ConsensusError> {
        let mut metrics = self.source.metrics.clone();
        let applied = metrics.wait_until(|now| {
            now.running_state.is_err() || now.last_applied.is_some_and(|id| id.index >= index)
        });
        let now = tokio::time::timeout(deadline, applied).await.map_err(|_| ConsensusError::Timeout)?;
        let now = now.map_err(|error| ConsensusError::Stopped(error.to_string()))?;
        now.running_state.map_err(|fatal| ConsensusError::Stopped(fatal.to_string()))
    }

    /// Reads the agent's local metadata, which is not replicated.
    ///
    /// # Errors
    /// If the value is damaged.
    pub fn meta_get(&self, key: &str) -> Result<Option<Vec<u8>>, ConsensusError> {
        Ok(self.store.get(Tree::Meta, key.as_bytes())?)
    }

    /// Writes local metadata durably. Waits while the disk is full, so call it with a deadline.
    ///
    /// # Errors
    /// If the value is too long or the disk failed.
    pub async fn meta_put(&self, key: &str, bytes: &[u8]) -> Result<(), ConsensusError> {
        if bytes.len() > META_BYTES_MAX || key.len() > crate::storage::KEY_BYTES_MAX {
            return Err(ConsensusError::TooLong(bytes.len().max(key.len())));
        }
        let op = Op::Put(Tree::Meta, key.as_bytes().to_vec(), bytes.to_vec());
        let written = self.flusher.write(vec![op], Durability::Now).await;
        written.map_err(|source| StoreError::io("write to", "store".as_ref(), source).into())
    }

    /// Stops consensus and closes the store, which can be reopened once `self` is dropped.
    ///
    /// # Errors
    /// [`ConsensusError::Timeout`] if the disk hangs; the process must then exit.
    pub async fn shutdown(&self) -> Result<(), ConsensusError> {
        let end = async {
            let _ = self.raft.shutdown().await;
            self.flusher.stop().await;
            let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(thread) = thread {
                let _ = tokio::task::spawn_blocking(move || thread.join()).await;
            }
        };
        within(SHUTDOWN_DEADLINE, end).await
    }
}

impl Drop for Consensus {
    fn drop(&mut self) {
        self.monitor.abort();
    }
}

async fn within<T>(deadline: Duration, work: impl Future<Output = T>) -> Result<T, ConsensusError> {
    tokio::time::timeout(deadline, work).await.map_err(|_| ConsensusError::Timeout)
}

fn config(cluster: ClusterId, timing: Timing, compaction: Compaction) -> Result<Config, ConsensusError> {
    let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let (heartbeat, election) = (ms(timing.heartbeat), ms(timing.election_timeout));
    if heartbeat == 0 || election / 3 < heartbeat {
        return Err(ConsensusError::Timing(format!(
            "heartbeat {heartbeat} ms, election timeout {election} ms"
        )));
    }
    let config = Config {
        cluster_name: cluster.to_string(),
        heartbeat_interval: heartbeat,
        // The time for one round of votes; openraft's election timer itself is off.
        election_timeout_min: election - 1,
        // How long followers refuse other candidates.
        election_timeout_max: election,
        install_snapshot_timeout: ms(SNAPSHOT_DEADLINE),
        max_payload_entries: BATCH_ENTRIES_MAX,
        replication_lag_threshold: compaction.entries.saturating_mul(2).saturating_add(compaction.keep),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(compaction.entries.max(1)),
        max_in_snapshot_log_to_keep: compaction.keep,
        purge_batch_size: 256,
        enable_elect: false,
        // Otherwise a follower that denies entries which it has acknowledged stops the leader.
        allow_log_reversion: Some(true),
        removed_leader_step_down: StepDownPolicy::After(0),
        ..Config::default()
    };
    config.validate().map_err(|error| ConsensusError::Timing(error.to_string()))
}

/// The snapshot must cover all purged entries, or part of the state is lost.
fn check_no_gap(log: &LogStore, machine: &Machine) -> Result<(), StoreError> {
    let purged = log.purged().map(|id| id.index);
    if purged <= machine.last_index() {
        return Ok(());
    }
    let why = format!(
        "the log begins after entry {}, but the snapshot ends at {}",
        purged.unwrap_or_default(),
        machine.last_index().map_or_else(|| "nothing".into(), |index| index.to_string())
    );
    Err(StoreError::Lost { file: "snapshots".into(), why })
}

// The paths of earlier releases.
#[doc(hidden)]
pub use ReloadError as RebuildError;
