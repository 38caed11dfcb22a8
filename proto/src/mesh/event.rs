//! The inputs (events) and outputs (effects and tasks) of the mesh core.

use super::{Observation, Records, StoredIsolation};
use crate::command::Command;
use crate::dns::Dns;
use crate::features::access::{AccessCheck, AccessResult};
use crate::features::certificates::seen::CertificateClaim;
use crate::features::database::Peer;
use crate::features::fence::FenceOrder;
use crate::features::files::handover::Handover;
use crate::features::firewall::bans::Bans;
use crate::features::forwarding::Forwarding;
use crate::features::jobs::permits;
use crate::features::jobs::spec::JobTarget;
use crate::features::notify::{Notification, Undelivered};
use crate::features::pages::fetch::Fetch;
use crate::flood::monitor::TrafficSeen;
use crate::history::HistorySample;
use crate::id::{Digest, Name, NodeId};
use crate::lease::tiebreaker::{Swap, Swapped};
use crate::memory::{Memories, Memory};
use crate::order::{Act, Order};
use crate::outside::{ExternalCheck, ExternalCheckResult};
use crate::plan::Epoch;
use crate::report::{NodeFault, ServiceSeen, VerifiedReport};
use crate::roster::Member;
use crate::routing::RoutingSeen;
use crate::sign::Signed;
use crate::site::EndpointSpec;
use crate::state::State;
use crate::time::Instant;
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};
use core::net::IpAddr;

/// The time of an event.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The local monotonic clock, which decisions use.
    pub at: Instant,
    /// The wall clock, for timestamps. No local timer depends on it.
    pub unix_ms: u64,
}

/// An input to the mesh core.
#[derive(Clone, Debug)]
pub enum Event {
    /// The core's deadline has passed.
    Timer,
    /// A datagram from an authenticated node.
    Datagram { from: NodeId, bytes: Vec<u8> },
    /// A report that has not been verified yet.
    Report {
        /// The peer whose connection delivered it.
        from: NodeId,
        /// The remote address with which that connection was opened, if the peer is still there.
        at: Option<IpAddr>,
        /// The signed report, encoded.
        bytes: Vec<u8>,
    },
    /// A peer's own report that is already verified, so that a simulation can do that once for all receivers.
    VerifiedReport { from: NodeId, at: Option<IpAddr>, report: Arc<VerifiedReport> },
    /// A peer has connected.
    Reached,
    /// A peer refused this machine, because it is connected to another one with this node's key.
    Refused,
    /// A second machine with a peer's key connected from `at`, and was refused.
    Copied { node: NodeId, at: IpAddr },
    /// The round-trip time to a peer changed.
    RoundTrip {
        peer: NodeId,
        /// Zero if the peer is not connected.
        rtt_us: u32,
    },
    /// Entries were applied; this is the state after them.
    State(Arc<State>),
    /// Raft's own view changed.
    Raft(RaftFacts),
    /// A message from the current leader arrived.
    LeaderHeard,
    /// The health of a service changed.
    Service {
        name: Name,
        /// `None` if it is no longer checked.
        seen: Option<ServiceSeen>,
    },
    /// A health problem of this node began or ended.
    Unwell { what: NodeFault, on: bool },
    /// An update from the flood monitor.
    Traffic {
        seen: Box<TrafficSeen>,
        /// Whether to report it to the peers at once.
        urgent: bool,
    },
    /// An endpoint's driver failed or recovered.
    Trouble {
        endpoint: Name,
        /// The error, or `None` after recovery.
        text: Option<String>,
    },
    /// This node's progress in routing an endpoint's visitors to itself.
    Routing(RoutingSeen),
    /// The result of an address conflict probe.
    Probed {
        endpoint: Name,
        address: IpAddr,
        /// The MAC address that answered, if any. It may be the current holder's.
        taken: Option<String>,
    },
    /// A feature has seen something on this server.
    Observed(Observation),
    /// A [`Task::CheckAccess`] has finished.
    AccessChecked(AccessResult),
    /// A [`Task::Swap`] has finished.
    Swapped {
        swap: Swap,
        /// The answer of the DNS service.
        result: Swapped,
    },
    /// A [`Task::Fence`] has finished.
    Fenced { node: NodeId, epoch: u64, failed: Option<String> },
    /// A [`Task::Notify`] has finished.
    Notified { to: Name, failed: Option<Undelivered> },
    /// The result of a [`Task::Check`].
    Checked(ExternalCheckResult),
    /// The leader was given this order and has not committed it.
    OrderWaits(Box<Signed<Order>>),
    /// A follower has sent this entry with a [`Task::Insist`].
    Insisted { from: NodeId, command: Box<Command> },
    /// A [`Task::Propose`] has finished.
    Proposed {
        proposal: u64,
        /// Whether it was committed and accepted. If not, the next proposal is delayed.
        done: bool,
    },
    /// The agent is shutting down gracefully.
    Stop,
    /// The same, but the next agent is about to start, so this node keeps the endpoints that it can.
    Restart,
}

impl From<Observation> for Event {
    fn from(observation: Observation) -> Self {
        Self::Observed(observation)
    }
}

impl Event {
    /// Whether it comes many times a second, and seldom changes anything.
    pub(super) const fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Timer
                | Self::Datagram { .. }
                | Self::Report { .. }
                | Self::VerifiedReport { .. }
                | Self::LeaderHeard
                | Self::Observed(Observation::Databases(_))
                | Self::Traffic { .. }
        )
    }
}

/// Whether this node can claim an address on its uplink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Uplink {
    /// Addresses are claimed without a probe.
    NoProbe,
    /// An address is probed for conflicts before its first claim; see [`Event::Probed`].
    ProbeFirst,
    /// No address can be claimed, for this reason.
    Unusable(String),
}

/// The part of Raft's state that the core needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftFacts {
    /// The term of the durable vote.
    pub term: u64,
    /// The candidate of that vote.
    pub voted_for: NodeId,
    /// The last entry held, (term, index).
    pub last: (u64, u64),
    /// The last entry held durably.
    pub durable: (u64, u64),
    /// The leader that this node follows.
    pub leader: Option<NodeId>,
    /// Whether this node leads and a quorum has confirmed that recently.
    pub leading: bool,
    /// Whether the store is writable.
    pub able: bool,
    /// The voters in Raft's own configuration.
    pub voters: BTreeSet<NodeId>,
    /// The learners in Raft's own configuration.
    pub learners: BTreeSet<NodeId>,
    /// Whether a voter change is half done, so that decisions need both the old and the new voters (joint
    /// consensus; Ongaro & Ousterhout 2014, §6). Only a leader can complete it.
    pub joint: bool,
}

impl RaftFacts {
    /// Whether Raft has yet to take over the state's voters. It needs a majority of the old ones for that.
    #[must_use]
    pub fn is_changing_voters(&self, state: &State) -> bool {
        self.joint || !(self.voters.is_empty() || self.voters == state.config.voters)
    }

    /// Whether the leader must hold a command back. The state counts only the new voters when it allows an isolation or
    /// a removal.
    #[must_use]
    pub fn defers(&self, act: &Act, state: &State) -> bool {
        let may_cost_a_vote = if let Act::Remove(node) = act {
            self.joint || self.voters.contains(node)
        } else {
            matches!(act, Act::Isolate { .. })
        };
        may_cost_a_vote && self.is_changing_voters(state)
    }
}

/// An endpoint that this node serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serving {
    pub epoch: Epoch,
    /// When the lease expires unless it is renewed.
    pub until: Instant,
    pub spec: EndpointSpec,
    /// Whether visitors get the holding page.
    pub holding_page: bool,
}

/// An output of the mesh core. Effects must be carried out in order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Write the lease records to memory that survives this process, before any later effect.
    StoreRecords(Records),
    /// Send a datagram.
    Send { to: NodeId, bytes: Vec<u8> },
    /// Send this node's signed report to all peers.
    Report(Vec<u8>),
    /// Send another node's signed report to all peers, as evidence.
    ForwardReport(Vec<u8>),
    /// Open the gate, claim the address and announce it.
    Serve { endpoint: Name, serving: Box<Serving> },
    /// Move the gate's expiry.
    Extend { endpoint: Name, until: Instant },
    /// Close the gate before any later effect, then release the address.
    StopServing { endpoint: Name, serving: Box<Serving> },
    /// Tell the guard of the endpoint's jobs, before any later effect.
    TellGuard { endpoint: Name, end: crate::features::jobs::LeaseEnd },
    /// Forward visitors like this from now on.
    Forward(Box<Forwarding>),
    /// On the token server: send the visitors of these endpoints there, and of no others.
    Route(BTreeMap<Name, crate::site::tokens::Destination>),
    /// The core is alive: keep allowing new outbound connections.
    ResetDeadManTimer,
    /// Close all connections to a node, and refuse its key and addresses permanently.
    Isolate(Box<Member>),
    /// The peers isolated this node: block all outbound traffic except the operator's access.
    IsolateSelf,
    /// Queue a task for the worker. Later effects do not wait for it.
    Task(Task),
}

/// Work that may block or take long. It runs outside the event loop, so that it cannot delay a lease.
#[derive(Clone, Debug)]
pub enum Task {
    /// Turn the holding page on or off.
    HoldingPage { endpoint: Name, spec: Box<EndpointSpec>, on: bool },
    /// Append to the history that `stead report` reads.
    AppendHistory(Box<HistorySample>),
    /// Verify and store a peer's certificate, to revoke it if the peer is isolated.
    RememberCertificate { node: NodeId, claim: Box<CertificateClaim> },
    /// Tell the databases' keepers and the relay about the other servers.
    DatabasePeers(BTreeMap<NodeId, Peer>),
    /// Run or stop the jobs of each endpoint. The result is [`Observation::Jobs`].
    Jobs(BTreeMap<Name, permits::Order>),
    /// Send the last changes of these endpoints' data. The result is [`Observation::Sent`].
    SendLastChanges(BTreeMap<Name, Handover>),
    /// This server holds these endpoints, so changes to their SQLite and Redis data are the site's.
    Write(BTreeSet<Name>),
    /// Close the SSH port for these sources, instead of the earlier ones.
    Ban(Bans),
    /// Log in to another server, or connect to its ports. The result is [`Event::AccessChecked`].
    CheckAccess(AccessCheck),
    /// Fetch a page of the site. The result is [`Observation::Page`].
    FetchPage(Box<Fetch>),
    /// Has somebody stopped one of `jobs`, or has this server's release just changed from `had`, that of its last sync?
    /// The result is [`Observation::Deployed`].
    FindDeployment { jobs: Vec<JobTarget>, had: Option<Digest> },
    /// Deliver a notification. The result is [`Event::Notified`].
    Notify(Box<Notification>),
    /// Compare and swap the tiebreaker's ballot in the DNS record for `host`. The result is [`Event::Swapped`].
    Swap { dns: Box<Dns>, host: String, swap: Swap },
    /// Fence an isolated server. The result is [`Event::Fenced`].
    Fence(FenceOrder),
    /// Check a peer or an endpoint from outside. The result is [`Event::Checked`].
    Check(ExternalCheck),
    /// Reject these demoted or stalled nodes as Raft leaders. If this node is among them, stop leading.
    RejectAsLeaders(BTreeSet<NodeId>),
    /// Make Raft ignore an isolated node.
    Distrust(NodeId),
    /// This node's state differs from that of most voters: replace it with theirs.
    ReloadState,
    /// Start a Raft election. `highest_term` is the highest term that a voter has reported.
    Campaign { highest_term: u64 },
    /// Propose a command. The result is [`Event::Proposed`] with the same proposal.
    Propose { proposal: u64, command: Box<Command> },
    /// Send the leader an entry that is due.
    Insist { leader: NodeId, command: Box<Command> },
    /// Change Raft's membership.
    SetMembership { voters: BTreeSet<NodeId>, learners: BTreeSet<NodeId> },
    /// Accept a peer's vote for `node` at a higher term, taken from its signed report. After a failed
    /// election, only a term above it brings that peer back.
    AcceptTerm { term: u64, node: NodeId },
    /// Store the peers' last known votes and log positions. They become durable later.
    StoreMemories(Memories),
    /// Store all isolation certificates. They become durable later.
    StoreIsolations(Vec<StoredIsolation>),
    /// The rollback check has passed: join Raft.
    Join,
    /// Leave Raft until the next [`Task::Join`].
    Withdraw,
    /// The store was restored from an old image. Record that votes and log entries up to this point may be
    /// lost, then restart.
    Rejoin(Memory),
}
