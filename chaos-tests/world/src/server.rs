//! What a server keeps for its core, and how it starts one.

use crate::fixtures::key;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use stead_proto::features::database::Peer;
use stead_proto::features::files::handover::Handover;
use stead_proto::features::forwarding::Forwarding;
use stead_proto::features::jobs::permits::Order;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::id::{Name, NodeId};
use stead_proto::lease::BootId;
use stead_proto::memory::{Memories, Memory};
use stead_proto::mesh::{Mesh, Records, Start, StoredIsolation, Uplink};
use stead_proto::plan::Epoch;
use stead_proto::readiness::ReadyWhen;
use stead_proto::report::GateSeen;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};

/// What is on a server's disk beside Raft's log and vote.
#[derive(Clone, Debug, Default)]
pub struct Store {
    /// How often an agent has started from it.
    pub incarnation: u64,
    /// The last known progress of each peer.
    pub memories: Memories,
    pub isolations: Vec<StoredIsolation>,
}

/// What a core has decided for the rest of its agent.
#[derive(Debug, Default)]
pub struct Decided {
    /// Whether it has joined Raft.
    pub joined: bool,
    /// The peers that it has isolated.
    pub refused: BTreeSet<NodeId>,
    /// The nodes that it rejects as leader.
    pub rejected_leaders: BTreeSet<NodeId>,
    /// Whether it has isolated itself.
    pub is_isolated: bool,
    /// Where it sends visitors as the token server.
    pub destinations: BTreeMap<Name, stead_proto::site::tokens::Destination>,
    /// The address and epoch of each endpoint that it serves.
    pub serves: BTreeMap<Name, (IpAddr, Epoch)>,
    pub holding_page: bool,
    pub forwarding: Forwarding,
    /// What the keepers of its databases know of the other servers.
    pub database_peers: BTreeMap<NodeId, Peer>,
    pub jobs: BTreeMap<Name, Order>,
    /// What it has last told the guard of each endpoint.
    pub lease_ends: BTreeMap<Name, stead_proto::features::jobs::LeaseEnd>,
    /// The endpoints whose last changes it should send.
    pub handovers: BTreeMap<Name, Handover>,
    /// The endpoints whose data it may write.
    pub written: BTreeSet<Name>,
    /// How often it has asked for a scan of its release. No simulation answers by itself.
    pub scans: u64,
    /// The jobs that the last of them was to look at.
    pub scanned_jobs: Vec<JobTarget>,
}

/// The parts of one server that effects change directly.
#[derive(Debug)]
pub struct Server<'a> {
    /// The lease records, which survive a restart of the agent but not of the machine.
    pub tmpfs: &'a mut Option<Records>,
    pub store: &'a mut Store,
    pub decided: &'a mut Decided,
}

/// What an agent finds at its start, beside its [`Store`].
#[derive(Debug)]
pub struct Launch {
    pub node: NodeId,
    pub now: Instant,
    pub boot: BootId,
    pub tmpfs: Option<Records>,
    pub state: Arc<State>,
    /// The term of its vote.
    pub term: u64,
    /// Its last log entry, (term, index).
    pub durable: (u64, u64),
    pub election_timeout: Span,
    pub seed: u64,
    /// How late its gate may close.
    pub slack_ms: u32,
    pub uplink: Uplink,
    /// As in the agent's configuration.
    pub ready_when: ReadyWhen,
    /// Whether the store was last used on another machine.
    pub moved: bool,
}

impl Store {
    /// Starts a core as an agent does.
    pub fn launch(&mut self, launch: Launch) -> Mesh {
        let Launch { node, now, boot, term, durable, .. } = launch;
        let own = Memory { incarnation: self.incarnation, term, durable, ..Memory::default() };
        self.incarnation += 1;
        let start = Start {
            me: node,
            key: key(node.0),
            state: launch.state,
            records: Records::resume(launch.tmpfs, boot, durable.1, own.incarnation == 0, now),
            own,
            incarnation: self.incarnation,
            memories: self.memories.clone(),
            stored_isolations: self.isolations.clone(),
            election_timeout: launch.election_timeout,
            seed: launch.seed,
            gate: GateSeen { rung: "simulated".into(), slack_ms: launch.slack_ms, shortfalls: Vec::new() },
            uplink: launch.uplink,
            ready_when: launch.ready_when.at_start(self.incarnation - 1),
            moved: launch.moved,
        };
        Mesh::new(now, start)
    }
}
