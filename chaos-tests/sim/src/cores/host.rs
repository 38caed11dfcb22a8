//! A server as a core sees it: clocks, a reliable disk, a tmpfs and an agent.

use crate::lease_search::host::Clock;
use crate::mesh::fixtures::home;
use crate::mesh::swarm::Attack;
use std::net::IpAddr;
use std::sync::Arc;
use stead_proto::id::NodeId;
use stead_proto::lease::BootId;
use stead_proto::memory::Memory;
use stead_proto::mesh::{Event, Mesh, Now, RaftFacts, Records, Uplink};
use stead_proto::outside::HostKey;
use stead_proto::state::State;
use stead_proto::time::Span;
use stead_test_world::server::{Decided, Launch, Store};

use crate::releases::Releases;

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
    /// Whether its kernel answers already, and no program listens yet.
    pub is_booting: bool,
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
    pub store: Store,
    /// The state that was applied last.
    pub state: Arc<State>,
    /// The last entry of the log, (term, index).
    pub last: (u64, u64),
    /// Term and candidate.
    pub vote: (u64, NodeId),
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
    pub decided: Decided,
    pub leader: Option<NodeId>,
    /// The last contact with the leader or, on the leader, with a majority.
    pub heard_ns: u64,
    /// The last Raft status sent to the core.
    pub told: RaftFacts,
}

impl Host {
    /// A freshly installed server.
    #[must_use]
    pub fn new(id: NodeId, clock: Clock, state: Arc<State>) -> Self {
        let disk = Disk {
            store: Store::default(),
            state,
            last: (0, 0),
            vote: (0, NodeId(0)),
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
            is_booting: false,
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
        (self.disk.store.incarnation, self.disk.forgotten) = (beyond.incarnation, beyond.durable);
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
        self.awake().filter(|agent| agent.decided.joined)
    }

    /// Its disk and its agent, if one runs.
    #[must_use]
    pub fn parts(&mut self) -> Option<(&mut Disk, &mut Agent)> {
        Some((&mut self.disk, self.agent.as_mut()?))
    }

    /// Starts an agent, unless one runs.
    pub fn start(&mut self, at_ns: u64, releases: Releases, election_timeout: Span, seed: u64) {
        if self.agent.is_some() {
            return;
        }
        self.lives += 1;
        let launch = Launch {
            node: self.id,
            now: self.clock.local(at_ns),
            boot: BootId((u128::from(self.id.0) << 64 | u128::from(self.boots + 1)).to_be_bytes()),
            tmpfs: self.tmpfs.clone(),
            state: self.disk.state.clone(),
            term: self.disk.vote.0,
            durable: self.disk.known(),
            election_timeout,
            seed,
            slack_ms: 0,
            uplink: Uplink::NoProbe,
            ready_when: releases.ready_when(self.id, self.lives),
            moved: self.moved,
        };
        self.agent = Some(Agent {
            life: self.lives,
            mesh: self.disk.store.launch(launch),
            wakes_ns: at_ns,
            still: None,
            decided: Decided::default(),
            leader: None,
            heard_ns: at_ns,
            told: RaftFacts::default(),
        });
    }
}
