//! What one run is made of. Each draws its own mix of faults, and many draw only a few kinds: a fault that always comes
//! with ten others hides what it does alone (swarm testing; Groce et al., ISSTA 2012).

use super::flaw::Flaw;
use crate::lease_search::host::draw_rate;
use crate::rng::Rng;
use std::time::Duration;
use stead_node::consensus::{Compaction, Timing};

/// A kind of fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Packets are late, lost and doubled.
    #[default]
    Weather,
    /// Links carry nothing.
    Cut(Shape),
    /// An agent goes down.
    Stop(Stop),
    /// A server goes on with something wrong.
    Ail(Ailment),
    /// A server is in strange hands for good.
    Turn(Crime),
}

/// Which links are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// All of one node.
    One,
    /// All between two parts.
    Halves,
    /// Some.
    Some,
    /// Some, in one direction.
    OneWay,
}

/// How an agent goes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// Its server loses power: what was not synced is gone, but for some of it.
    PowerLoss,
    /// It is killed; its machine, and the kernel's gate, go on.
    Kill,
    /// Its provider sets it back to an earlier image; sooner or later the server is replaced.
    Restore,
    /// Its server never comes back; the operator puts another one in its place.
    Loss,
    /// It is stopped in good order and started again, as for an upgrade.
    Restart,
}

/// What may be wrong with a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ailment {
    /// Its application fails.
    Application,
    /// Its disk takes no more.
    FullDisk,
    /// Its disk takes seconds to sync.
    SlowDisk,
    /// Its wall clock is wrong.
    WallClock,
    /// Its agent stands still, as after SIGSTOP; the kernel goes on.
    #[default]
    Halt,
    /// A bit of its disk has flipped, and sooner or later the server has to be replaced.
    Rot,
    /// Its agent does everything but tell how it is.
    Mute,
    /// Somebody who has its key besieges the others' consensus.
    Siege,
    /// Somebody who has its key accuses the others of everything.
    Slander,
    /// Its SSH server shows another key.
    HostKey,
    /// Visitors find the site's port closed on it, while its own check finds everything well.
    Front,
    /// Its kernel does not take the site's address.
    Address,
    /// Its agent, where it leads, sits on what operators order.
    Censor,
    /// A copy of its disk boots on another machine; or the server goes on there, and its old half boots again.
    Copy,
    /// It has another address, and a stranger has its old one.
    Move,
}

/// What a hostile server does, until its peers have cut it off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Crime {
    /// It floods strangers.
    Flood,
    /// It tells one of its peers something else than the others.
    TwoFaces,
}

impl Fault {
    /// All of them, with their names in tables.
    pub const ALL: [(Self, &str); 27] = [
        (Self::Weather, "bad weather"),
        (Self::Cut(Shape::One), "cut off: one node"),
        (Self::Cut(Shape::Halves), "cut apart: two parts"),
        (Self::Cut(Shape::Some), "cut: some links"),
        (Self::Cut(Shape::OneWay), "cut: some links, one way"),
        (Self::Stop(Stop::PowerLoss), "power lost"),
        (Self::Stop(Stop::Kill), "agent killed"),
        (Self::Ail(Ailment::Application), "application down"),
        (Self::Ail(Ailment::FullDisk), "disk full"),
        (Self::Ail(Ailment::SlowDisk), "disk slow"),
        (Self::Ail(Ailment::WallClock), "wall clock wrong"),
        (Self::Ail(Ailment::Halt), "agent stands still"),
        (Self::Ail(Ailment::Rot), "disk damaged"),
        (Self::Ail(Ailment::Mute), "agent mute"),
        (Self::Ail(Ailment::Siege), "consensus besieged"),
        (Self::Stop(Stop::Restore), "server set back"),
        (Self::Stop(Stop::Loss), "server replaced"),
        (Self::Turn(Crime::Flood), "server floods"),
        (Self::Turn(Crime::TwoFaces), "server two-faced"),
        (Self::Stop(Stop::Restart), "agent restarted"),
        (Self::Ail(Ailment::Slander), "server slanders"),
        (Self::Ail(Ailment::HostKey), "host key exchanged"),
        (Self::Ail(Ailment::Front), "site shut to visitors"),
        (Self::Ail(Ailment::Address), "address refused"),
        (Self::Ail(Ailment::Censor), "leader sits on orders"),
        (Self::Ail(Ailment::Copy), "server copied"),
        (Self::Ail(Ailment::Move), "server moved"),
    ];

    /// Whether whole agents on simulated machines can have it: nobody looks at those from outside.
    #[must_use]
    pub const fn strikes_meshes(self) -> bool {
        !matches!(
            self,
            Self::Stop(Stop::Restart)
                | Self::Ail(
                    Ailment::Slander
                        | Ailment::HostKey
                        | Ailment::Front
                        | Ailment::Address
                        | Ailment::Censor
                        | Ailment::Move
                )
        )
    }

    /// Whether a core can tell that it has struck: what is wrong with a disk is for whole agents. Servers that are set back have runs of
    /// their own: [`crate::cores::play_set_back`].
    #[must_use]
    pub const fn strikes_cores(self) -> bool {
        !matches!(
            self,
            Self::Ail(Ailment::SlowDisk | Ailment::Rot | Ailment::Siege)
                | Self::Stop(Stop::Restore | Stop::Loss)
        )
    }

    /// Its name in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL.into_iter().find(|(fault, _)| *fault == self).map_or("", |(_, name)| name)
    }
}

/// How the network treats packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weather {
    /// The least time one way, in ms.
    pub delay_ms: u64,
    /// By how much a packet may take longer, in ms; what is sent later may come earlier.
    pub jitter_ms: u64,
    /// Packets lost, in ppm.
    pub loss_ppm: u64,
    /// Datagrams that come twice, in ppm.
    pub twice_ppm: u64,
}

impl Weather {
    /// How long this packet takes, in ms.
    pub fn delay(&self, rng: &mut Rng) -> u64 {
        self.delay_ms + rng.below(self.jitter_ms + 1)
    }
}

/// One run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How many nodes, all of them voters.
    pub nodes: u64,
    /// Consensus' clockwork.
    pub timing: Timing,
    /// The size of the log: small, so that snapshots come.
    pub compaction: Compaction,
    /// The endpoint's lease, in ms.
    pub lease_ms: u32,
    /// The weather while nothing is wrong.
    pub fair: Weather,
    /// What may happen.
    pub faults: Vec<Fault>,
    /// The longest time between two faults, in ms.
    pub calm_ms: u64,
    /// The longest time between two orders of the operator, in ms.
    pub orders_ms: u64,
    /// How long a disk takes to sync, in ms.
    pub sync_ms: u64,
    /// The rate of each node's clock, in ns per true ms.
    pub rates: Vec<u64>,
    /// A known bug, planted to be found.
    pub flaw: Option<Flaw>,
}

impl Plan {
    /// The run of a seed, with faults of these.
    pub fn draw(rng: &mut Rng, may_strike: impl Fn(Fault) -> bool) -> Self {
        // What it costs grows with the cube of the nodes, what it finds hardly does: three are enough for most failures that were
        // ever looked into (Yuan et al., OSDI 2014).
        let nodes = rng.pick(&[3, 3, 3, 3, 3, 3, 4, 5, 5, 7]);
        let heartbeat_ms = rng.pick(&[100, 200, 300, 500]);
        let election_ms = heartbeat_ms * rng.between(4, 8);
        let heartbeat = Duration::from_millis(heartbeat_ms);
        let timing = Timing { heartbeat, election_timeout: Duration::from_millis(election_ms) };
        let lease_ms = rng.pick(&[500_u32, 1_000, 1_500, 3_000]);
        // A lease has to outlast some round trips, or nobody could ever hold it.
        let delay_ms = rng.between(1, u64::from(lease_ms / 50).min(heartbeat_ms / 10));
        let fair = Weather { delay_ms, jitter_ms: delay_ms, loss_ppm: 0, twice_ppm: 0 };
        let extreme = rng.chance(500_000);
        let rates = (0..nodes).map(|_| draw_rate(rng, extreme)).collect();
        let entries = rng.pick(&[40, 200, 1_000]);
        Self {
            nodes,
            timing,
            compaction: Compaction { entries, keep: entries / 4, ..Compaction::default() },
            lease_ms,
            fair,
            faults: draw_faults(rng, may_strike),
            calm_ms: rng.pick(&[5_000, 15_000, 30_000]),
            orders_ms: rng.pick(&[2_000, 10_000, 30_000]),
            sync_ms: rng.between(0, 10),
            rates,
            flaw: None,
        }
    }
}

/// All kinds, one kind, or some.
fn draw_faults(rng: &mut Rng, may_strike: impl Fn(Fault) -> bool) -> Vec<Fault> {
    let mut all: Vec<Fault> =
        Fault::ALL.into_iter().map(|(fault, _)| fault).filter(|fault| may_strike(*fault)).collect();
    rng.shuffle(&mut all);
    let many = match rng.below(10) {
        0 => 1,
        1 | 2 => all.len(),
        _ => usize::try_from(rng.between(3, 8)).unwrap_or(3),
    };
    all.truncate(many);
    all
}
