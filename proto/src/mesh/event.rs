//! What a mesh core is told, and what it wants done.

use super::{Conviction, Records};
use crate::command::Command;
use crate::dns::Dns;
use crate::fence::FenceOrder;
use crate::flood::monitor::TrafficSeen;
use crate::history::Moment;
use crate::id::{Name, NodeId};
use crate::lease::tiebreaker::{Swap, Swapped};
use crate::memory::{Memories, Memory};
use crate::notify::{Notice, Undelivered};
use crate::order::Order;
use crate::outside::{Look, Sight};
use crate::plan::Epoch;
use crate::report::{ServiceSeen, Unwell};
use crate::roster::Member;
use crate::routing::RoutingSeen;
use crate::sign::Signed;
use crate::site::EndpointSpec;
use crate::state::State;
use crate::time::Instant;
use alloc::{boxed::Box, collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use core::net::IpAddr;

/// The moment of an event: the clock that decisions use, and the one that people read.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The local clock.
    pub at: Instant,
    /// The wall clock, in milliseconds since 1970. Never decides anything.
    pub unix_ms: u64,
}

/// Something that happened.
#[derive(Clone, Debug)]
pub enum Event {
    /// The deadline has come.
    Timer,
    /// A datagram of an authenticated node.
    Datagram {
        /// Whose.
        from: NodeId,
        /// What.
        bytes: Vec<u8>,
    },
    /// A report, as it came in.
    Report {
        /// On whose session it came.
        from: NodeId,
        /// Where that session was opened from, if it is still there.
        at: Option<IpAddr>,
        /// The signed report, encoded.
        bytes: Vec<u8>,
    },
    /// A peer is connected that was not.
    Reached,
    /// A peer keeps its connection with another machine that has this node's key.
    Refused,
    /// Two machines have the key of a peer; the later one is there, and was refused.
    Copied {
        /// Whose.
        node: NodeId,
        /// Where.
        at: IpAddr,
    },
    /// A round trip to a peer was measured, or none can be any more.
    RoundTrip {
        /// Which peer.
        peer: NodeId,
        /// In microseconds; zero if it is not connected.
        rtt_us: u32,
    },
    /// Entries were applied; this is the state after them.
    State(Arc<State>),
    /// Raft's own view changed.
    Raft(RaftFacts),
    /// A message of the current leader came in.
    LeaderHeard,
    /// A service changed.
    Service {
        /// Which.
        name: Name,
        /// How it is now; nothing if it is not probed any more.
        seen: Option<ServiceSeen>,
    },
    /// Something went wrong with this node, or is well again.
    Unwell {
        /// What.
        what: Unwell,
        /// Whether it is so now.
        on: bool,
    },
    /// What the lookout of this node says of its traffic.
    Traffic {
        /// What it says.
        seen: Box<TrafficSeen>,
        /// Whether the others should hear of it at once.
        urgent: bool,
    },
    /// A driver cannot do what it should, or can again.
    Trouble {
        /// For which endpoint.
        endpoint: Name,
        /// Why, as a sentence.
        text: Option<String>,
    },
    /// How far this node is with routing visitors of an endpoint to itself.
    Routing(RoutingSeen),
    /// Whether another host has the address of an endpoint was asked.
    Probed {
        /// For which endpoint.
        endpoint: Name,
        /// Which address was asked for.
        address: IpAddr,
        /// Who answered, if somebody did; it may be the mesh's own holder.
        taken: Option<String>,
    },
    /// An [`Task::Swap`] has ended.
    Swapped {
        /// The request.
        swap: Swap,
        /// What the DNS service answered.
        result: Swapped,
    },
    /// An [`Task::Fence`] has ended.
    Fenced {
        /// Whom it was about.
        node: NodeId,
        /// Its epoch.
        epoch: u64,
        /// Why it failed, if it did.
        failed: Option<String>,
    },
    /// An [`Task::Notify`] has ended.
    Notified {
        /// Who was to be told.
        to: Name,
        /// Why it was not delivered, if it was not.
        failed: Option<Undelivered>,
    },
    /// What an [`Task::Check`] saw.
    Saw(Sight),
    /// The leader was given this order and has not committed it.
    OrderWaits(Box<Signed<Order>>),
    /// A proposal came to an end.
    Proposed {
        /// Which.
        ticket: u64,
        /// Whether it was committed and carried out; otherwise the next one waits a little.
        done: bool,
    },
    /// The agent is asked to stop in good order.
    Stop,
}

/// What stands between this node and serving an address on its uplink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Uplink {
    /// Nothing: addresses are claimed at once.
    Trusted,
    /// Before the first claim the network is asked whether another host has the address; [`Event::Probed`] tells.
    Asked,
    /// It cannot serve any, and why.
    Useless(String),
}

/// Raft as the core has to know it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftFacts {
    /// The term of the durable vote.
    pub term: u64,
    /// For whom that vote is.
    pub voted_for: NodeId,
    /// The last entry held, (term, index).
    pub last: (u64, u64),
    /// The last entry held durably.
    pub durable: (u64, u64),
    /// Whom this node follows.
    pub leader: Option<NodeId>,
    /// Whether this node leads and a quorum has confirmed it lately.
    pub leading: bool,
    /// Whether the store takes writes.
    pub able: bool,
    /// Who votes in Raft's own configuration.
    pub voters: BTreeSet<NodeId>,
    /// Who follows in it.
    pub learners: BTreeSet<NodeId>,
    /// Whether a change of voters is half done: the old and the new ones both have to agree to everything (joint consensus;
    /// Ongaro & Ousterhout 2014, §6). Nobody but a leader ends that.
    pub joint: bool,
}

/// An endpoint that this node serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serving {
    /// Under which epoch.
    pub epoch: Epoch,
    /// Until when, if nothing renews it.
    pub until: Instant,
    /// What it is.
    pub spec: EndpointSpec,
    /// Whether the holding page stands in for the application.
    pub holding_page: bool,
}

/// Something to do, in the order given.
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
    AppendHistory(Box<Moment>),
    /// Deliver a notification. The result is [`Event::Notified`].
    Notify(Box<Notice>),
    /// Compare and swap the tiebreaker's ticket in the DNS record for `host`. The result is [`Event::Swapped`].
    Swap { dns: Box<Dns>, host: String, swap: Swap },
    /// Fence an isolated server. The result is [`Event::Fenced`].
    Fence(FenceOrder),
    /// Check a peer or an endpoint from outside. The result is [`Event::Saw`].
    Check(Look),
    /// Reject these demoted or stalled nodes as Raft leaders. If this node is among them, stop leading.
    RejectAsLeaders(BTreeSet<NodeId>),
    /// Make Raft ignore an isolated node.
    Distrust(NodeId),
    /// This node's state differs from that of most voters: replace it with theirs.
    Rebuild,
    /// Start a Raft election. `told` is the highest term that a voter has reported.
    Campaign { told: u64 },
    /// Propose a command. The result is [`Event::Proposed`] with the same ticket.
    Propose { ticket: u64, command: Box<Command> },
    /// Change Raft's membership.
    SetMembership { voters: BTreeSet<NodeId>, learners: BTreeSet<NodeId> },
    /// Accept a peer's vote for `node` at a higher term, taken from its signed report. After a failed
    /// election, only a term above it brings that peer back.
    AcceptTerm { term: u64, node: NodeId },
    /// Store the peers' last known votes and log positions. They become durable later.
    StoreMemories(Memories),
    /// Store all isolation certificates. They become durable later.
    StoreIsolations(Vec<Conviction>),
    /// The rollback check has passed: join Raft.
    Join,
    /// Leave Raft until the next [`Task::Join`].
    Withdraw,
    /// The store was restored from an old image. Record that votes and log entries up to this point may be
    /// lost, then restart.
    Rejoin(Memory),
}
