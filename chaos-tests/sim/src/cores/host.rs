//! A server as a core sees it: clocks, a reliable disk, a tmpfs and an agent.

use crate::lease_search::host::Clock;
use crate::mesh::fixtures::home;
use crate::mesh::swarm::Attack;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use stead_proto::database::Peer;
use stead_proto::forward::Forwarding;
use stead_proto::id::{Name, NodeId};
use stead_proto::lease::BootId;
use stead_proto::memory::{Memories, Memory};
use stead_proto::mesh::{Event, Mesh, Now, RaftFacts, Records, Start, StoredIsolation, Uplink};
use stead_proto::outside::HostKey;
use stead_proto::plan::Epoch;
use stead_proto::report::GateSeen;
use stead_proto::sign::SecretKey;
use stead_proto::state::State;
use stead_proto::time::Span;

use crate::releases::ready_when;

/// The wall clock time at the start of a run.
pub(crate) const BEGAN_UNIX_MS: u64 = 1_800_000_000_000;

#[derive(Debug)]
pub struct Host {
    pub id: NodeId,
    pub clock: Clock,
    /// Survives a power loss.
    pub disk: Disk,
    /// Lease records, which survive an agent restart.
    pub tmpfs: Option<Records>,
    /// How often it has booted.
    pub boots: u64,
    /// How many agents have run on it.
    pub lives: u64,
    pub agent: Option<Agent>,
    pub faults: HostFaults,
    /// The server's address.
    pub home: IpAddr,
    /// Whether the disk last joined from another machine.
    pub moved: bool,
    /// A copy of its disk that the provider keeps.
    pub image: Option<Disk>,
}

/// The active faults of a server.
#[derive(Clone, Copy, Debug)]
pub struct HostFaults {
    pub wall_off_ms: i64,
    pub healthy: bool,
    /// Whether its agent sends no reports.
    pub mute: bool,
    /// Whether an attacker sends false accusations with its key.
    pub accuses_falsely: bool,
    /// Whether its SSH server shows another key than before.
    pub exchanged: bool,
    /// Whether visitors find the site's port closed there.
    pub shut: bool,
    /// Whether its kernel rejects new addresses.
    pub refuses: bool,
    /// Whether it withholds operator commands as leader.
    pub censors: bool,
    /// The attack that it runs, if it is compromised.
    pub attack: Option<Attack>,
}

/// Durable state.
#[derive(Clone, Debug)]
pub struct Disk {
    /// How often an agent has started from it.
    pub incarnation: u64,
    /// The state that was applied last.
    pub state: Arc<State>,
    /// The last entry of the log, (term, index).
    pub last: (u64, u64),
    /// Term and candidate.
    pub vote: (u64, NodeId),
    /// The last known progress of each peer.
    pub memories: Memories,
    pub stored_isolations: Vec<StoredIsolation>,
    pub full: bool,
    /// The (term, index) up to which entries may have been lost.
    pub forgotten: (u64, u64),
}

impl Disk {
    /// The log position that a candidate needs to get this node's vote.
    #[must_use]
    pub fn known(&self) -> (u64, u64) {
        self.last.max(self.forgotten)
    }
}

/// A core, and the state that the rest of a real agent would keep.
#[derive(Debug)]
pub struct Agent {
    /// The number of this start.
    pub life: u64,
    pub mesh: Mesh,
    /// The next timer, in true time.
    pub wakes_ns: u64,
    /// If paused: since when, and the queued events.
    pub still: Option<(u64, Vec<Event>)>,
    /// Whether it has joined consensus.
    pub joined: bool,
    /// Peers that it has isolated.
    pub refused: BTreeSet<NodeId>,
    /// Nodes that it rejects as leader.
    pub rejected_leaders: BTreeSet<NodeId>,
    pub leader: Option<NodeId>,
    /// The last contact with the leader or, on the leader, with a majority.
    pub heard_ns: u64,
    /// The address and epoch of each endpoint that it serves.
    pub serves: BTreeMap<Name, (IpAddr, Epoch)>,
    /// The last Raft status sent to the core.
    pub told: RaftFacts,
    /// What the core has last decided for the forwarder, and has told the keepers of databases.
    pub forwarding: Box<Forwarding>,
    pub database_peers: BTreeMap<NodeId, Peer>,
}

impl Host {
    /// A freshly installed server.
    #[must_use]
    pub fn new(id: NodeId, clock: Clock, state: Arc<State>) -> Self {
        let disk = Disk {
            incarnation: 0,
            state,
            last: (0, 0),
            vote: (0, NodeId(0)),
            memories: Memories::default(),
            stored_isolations: Vec::new(),
            full: false,
            forgotten: (0, 0),
        };
        let faults = HostFaults {
            wall_off_ms: 0,
            healthy: true,
            mute: false,
            accuses_falsely: false,
            exchanged: false,
            shut: false,
            refuses: false,
            censors: false,
            attack: None,
        };
        Self {
            id,
            clock,
            disk,
            tmpfs: None,
            boots: 0,
            lives: 0,
            agent: None,
            faults,
            home: home(id),
            moved: false,
            image: None,
        }
    }

    /// Swaps the machines of a node. Active faults stay with the node.
    pub fn change_with(&mut self, other: &mut Self) {
        std::mem::swap(self, other);
        std::mem::swap(&mut self.faults, &mut other.faults);
        std::mem::swap(&mut self.disk.full, &mut other.disk.full);
    }

    /// After a rollback, advances the store beyond what the peers have seen, for the next start.
    pub fn rejoin(&mut self, beyond: Memory) {
        self.disk.vote = (beyond.term, NodeId(0));
        (self.disk.incarnation, self.disk.forgotten) = (beyond.incarnation, beyond.durable);
        (self.agent, self.moved) = (None, true);
    }

    #[must_use]
    pub fn host_key(&self) -> HostKey {
        let [low, ..] = self.id.0.to_le_bytes();
        HostKey([if self.faults.exchanged { !low } else { low }; 32])
    }

    /// What its clocks show at the true instant `at_ns`.
    #[must_use]
    pub fn now(&self, at_ns: u64) -> Now {
        let unix_ms = (BEGAN_UNIX_MS + at_ns / 1_000_000).saturating_add_signed(self.faults.wall_off_ms);
        Now { at: self.clock.local(at_ns), unix_ms }
    }

    /// The agent, if it is running and not paused.
    #[must_use]
    pub fn awake(&self) -> Option<&Agent> {
        self.agent.as_ref().filter(|agent| agent.still.is_none())
    }

    /// The agent, if it can vote.
    #[must_use]
    pub fn elector(&self) -> Option<&Agent> {
        self.awake().filter(|agent| agent.joined)
    }

    /// Its disk and its agent, if one runs.
    #[must_use]
    pub fn parts(&mut self) -> Option<(&mut Disk, &mut Agent)> {
        Some((&mut self.disk, self.agent.as_mut()?))
    }

    /// Starts an agent, unless one runs.
    pub fn start(&mut self, at_ns: u64, key: SecretKey, election_timeout: Span, seed: u64) {
        if self.agent.is_some() {
            return;
        }
        let now = self.clock.local(at_ns);
        let disk = &mut self.disk;
        let own =
            Memory { incarnation: disk.incarnation, term: disk.vote.0, durable: disk.known(), shared: 0 };
        let boot = BootId((u128::from(self.id.0) << 64 | u128::from(self.boots + 1)).to_be_bytes());
        let records = Records::resume(self.tmpfs.clone(), boot, disk.known().1, disk.incarnation == 0, now);
        disk.incarnation += 1;
        self.lives += 1;
        let start = Start {
            me: self.id,
            key,
            state: disk.state.clone(),
            records,
            own,
            incarnation: disk.incarnation,
            memories: disk.memories.clone(),
            stored_isolations: disk.stored_isolations.clone(),
            election_timeout,
            seed,
            gate: GateSeen { rung: "simulated".into(), slack_ms: 0, shortfalls: Vec::new() },
            uplink: Uplink::NoProbe,
            ready_when: ready_when(self.id, self.lives),
            moved: self.moved,
        };
        self.agent = Some(Agent {
            life: self.lives,
            mesh: Mesh::new(now, start),
            wakes_ns: at_ns,
            still: None,
            joined: false,
            refused: BTreeSet::new(),
            rejected_leaders: BTreeSet::new(),
            leader: None,
            heard_ns: at_ns,
            serves: BTreeMap::new(),
            told: RaftFacts::default(),
            forwarding: Box::default(),
            database_peers: BTreeMap::new(),
        });
    }
}
