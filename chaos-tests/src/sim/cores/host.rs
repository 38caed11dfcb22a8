//! A server, as far as a mesh core can tell: its clocks, a disk that keeps what it was given, a tmpfs, and an agent.

use crate::lease_search::host::Clock;
use crate::vopr::net::home;
use crate::vopr::swarm::Crime;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use stead_proto::id::{Name, NodeId};
use stead_proto::lease::BootId;
use stead_proto::memory::{Memories, Memory};
use stead_proto::mesh::{Conviction, Event, Mesh, Now, RaftFacts, Records, Start, Uplink};
use stead_proto::outside::HostKey;
use stead_proto::plan::Epoch;
use stead_proto::report::GateSeen;
use stead_proto::sign::SecretKey;
use stead_proto::state::State;
use stead_proto::time::Span;

use crate::releases::ready_when;

/// When virtual time begins, by all wall clocks, in ms since 1970.
const BEGAN_UNIX_MS: u64 = 1_800_000_000_000;

/// The server.
#[derive(Debug)]
pub struct Host {
    /// Which node lives on it.
    pub id: NodeId,
    /// Its clock.
    pub clock: Clock,
    /// What outlives a loss of power.
    pub disk: Disk,
    /// What outlives an agent: the records of its leases.
    pub tmpfs: Option<Records>,
    /// How often it has booted.
    pub boots: u64,
    /// How many agents have run on it.
    pub lives: u64,
    /// The one that runs.
    pub agent: Option<Agent>,
    /// What is wrong with it.
    pub ails: Ails,
    /// Where it is.
    pub home: IpAddr,
    /// Whether its disk took part last on another machine.
    pub moved: bool,
    /// A copy of its disk that the provider keeps.
    pub image: Option<Disk>,
}

/// What is wrong with a server.
#[derive(Clone, Copy, Debug)]
pub struct Ails {
    /// By how much its wall clock is wrong, in ms.
    pub wall_off_ms: i64,
    /// Whether its application is well.
    pub healthy: bool,
    /// Whether its agent sends no reports.
    pub mute: bool,
    /// Whether somebody with its key accuses the others.
    pub slanders: bool,
    /// Whether its SSH server shows another key than before.
    pub exchanged: bool,
    /// Whether visitors find the site's port closed there.
    pub shut: bool,
    /// Whether its kernel takes no address.
    pub refuses: bool,
    /// Whether it sits on orders that it should commit as a leader.
    pub censors: bool,
    /// What it does to others, if it is in strange hands.
    pub crime: Option<Crime>,
}

/// What was synced.
#[derive(Clone, Debug)]
pub struct Disk {
    /// How often an agent has started from it.
    pub incarnation: u64,
    /// The state that was applied last.
    pub state: Arc<State>,
    /// The last entry of the log, (term, index).
    pub last: (u64, u64),
    /// The vote: the term, and for whom.
    pub vote: (u64, NodeId),
    /// What was seen of the others.
    pub memories: Memories,
    /// Who was convicted.
    pub convictions: Vec<Conviction>,
    /// Whether it takes no more.
    pub full: bool,
    /// The end of the log, (term, index), up to which anything may be forgotten.
    pub forgotten: (u64, u64),
}

impl Disk {
    /// The log that it counts as: no other node without as much of it gets this one's vote.
    #[must_use]
    pub fn known(&self) -> (u64, u64) {
        self.last.max(self.forgotten)
    }
}

/// An agent: the core, and what the rest of it would know.
#[derive(Debug)]
pub struct Agent {
    /// Which start of the server's it is.
    pub life: u64,
    /// The core.
    pub mesh: Mesh,
    /// When it wants to be called, in true time.
    pub wakes_ns: u64,
    /// Since when it stands still, and what waits for it.
    pub still: Option<(u64, Vec<Event>)>,
    /// Whether it takes part in consensus.
    pub joined: bool,
    /// With whom it has no connection.
    pub refused: BTreeSet<NodeId>,
    /// From whom it takes nothing as a leader.
    pub forsaken: BTreeSet<NodeId>,
    /// Whom it follows.
    pub leader: Option<NodeId>,
    /// When it heard the leader last, or had a majority behind it as one.
    pub heard_ns: u64,
    /// What it serves: where, and under which epoch.
    pub serves: BTreeMap<Name, (IpAddr, Epoch)>,
    /// What its core was told of consensus.
    pub told: RaftFacts,
}

impl Host {
    /// One that was just installed.
    #[must_use]
    pub fn new(id: NodeId, clock: Clock, state: Arc<State>) -> Self {
        let disk = Disk {
            incarnation: 0,
            state,
            last: (0, 0),
            vote: (0, NodeId(0)),
            memories: Memories::default(),
            convictions: Vec::new(),
            full: false,
            forgotten: (0, 0),
        };
        let ails = Ails {
            wall_off_ms: 0,
            healthy: true,
            mute: false,
            slanders: false,
            exchanged: false,
            shut: false,
            refuses: false,
            censors: false,
            crime: None,
        };
        Self {
            id,
            clock,
            disk,
            tmpfs: None,
            boots: 0,
            lives: 0,
            agent: None,
            ails,
            home: home(id),
            moved: false,
            image: None,
        }
    }

    /// Another machine is the node from now on, and what ails a node ails that one.
    pub fn change_with(&mut self, other: &mut Self) {
        std::mem::swap(self, other);
        std::mem::swap(&mut self.ails, &mut other.ails);
        std::mem::swap(&mut self.disk.full, &mut other.disk.full);
    }

    /// Its store was older than what the others saw: it goes on beyond that at its next start.
    pub fn rejoin(&mut self, beyond: Memory) {
        self.disk.vote = (beyond.term, NodeId(0));
        (self.disk.incarnation, self.disk.forgotten) = (beyond.incarnation, beyond.durable);
        (self.agent, self.moved) = (None, true);
    }

    /// What its SSH server shows.
    #[must_use]
    pub fn host_key(&self) -> HostKey {
        let [low, ..] = self.id.0.to_le_bytes();
        HostKey([if self.ails.exchanged { !low } else { low }; 32])
    }

    /// What its clocks show at the true instant `at_ns`.
    #[must_use]
    pub fn now(&self, at_ns: u64) -> Now {
        let unix_ms = (BEGAN_UNIX_MS + at_ns / 1_000_000).saturating_add_signed(self.ails.wall_off_ms);
        Now { at: self.clock.local(at_ns), unix_ms }
    }

    /// Its agent, if that runs and does not stand still.
    #[must_use]
    pub fn awake(&self) -> Option<&Agent> {
        self.agent.as_ref().filter(|agent| agent.still.is_none())
    }

    /// Its agent, if consensus can count on it.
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
            convictions: disk.convictions.clone(),
            election_timeout,
            seed,
            gate: GateSeen { rung: "simulated".into(), slack_ms: 0, shortfalls: Vec::new() },
            uplink: Uplink::Trusted,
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
            forsaken: BTreeSet::new(),
            leader: None,
            heard_ns: at_ns,
            serves: BTreeMap::new(),
            told: RaftFacts::default(),
        });
    }
}
