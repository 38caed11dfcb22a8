//! The plan of a run. Each run draws its own fault mix, often of only a few kinds, because many faults
//! together can mask each other (swarm testing; Groce et al., ISSTA 2012).

use crate::lease_search::host::draw_rate;
use crate::releases::Releases;
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stead_proto::id::NodeId;

/// A kind of fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Packets are delayed, lost and duplicated.
    #[default]
    LinkQuality,
    /// Links are cut.
    Cut(Shape),
    /// An agent goes down.
    Stop(Stop),
    /// A server keeps running with a fault.
    Host(HostFault),
    /// A server is compromised permanently.
    Compromise(Attack),
}

/// Which links are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// All links of one node.
    One,
    /// All links between two groups.
    Halves,
    /// Random links.
    Some,
    /// Random links, in one direction.
    OneWay,
}

/// How an agent goes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// The server loses power, and some or all unsynced writes.
    PowerLoss,
    /// The agent is killed. The machine and its gate keep running.
    Kill,
    /// The server is restored from an old image, and replaced unless it rejoins.
    Restore,
    /// The server is lost permanently, and the operator replaces it.
    Loss,
    /// A graceful restart, as in an upgrade.
    Restart,
}

/// A fault of a running server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostFault {
    /// Its application fails.
    Application,
    FullDisk,
    /// Its disk takes seconds to sync.
    SlowDisk,
    /// Its wall clock is wrong.
    WallClock,
    /// The agent is paused, as by SIGSTOP. The kernel keeps running.
    #[default]
    Halt,
    /// A bit of its disk has flipped, and sooner or later the server has to be replaced.
    Rot,
    /// The agent sends no reports.
    Mute,
    /// An attacker sends forged Raft messages with the node's key.
    RaftAttack,
    /// An attacker sends false accusations with the node's key.
    FalseAccusation,
    /// Its SSH server shows another key.
    HostKey,
    /// The site's port is closed to visitors, while the local health check passes.
    Front,
    /// The kernel rejects the site's address.
    Address,
    /// As leader, the agent withholds operator commands.
    Censor,
    /// A copy of the disk boots on another machine, or the node migrates and the old machine boots again.
    Copy,
    /// The server gets a new address, and an unknown host takes the old one.
    Move,
}

/// What a compromised server does until it is isolated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Attack {
    /// It sends a SYN flood.
    Flood,
    /// It sends one peer different reports than the others.
    Equivocation,
}

impl Fault {
    /// Each fault with its label. The labels are recorded in ledger.csv and hashed into traces.
    pub const ALL: [(Self, &str); 27] = [
        (Self::LinkQuality, "bad weather"),
        (Self::Cut(Shape::One), "cut off: one node"),
        (Self::Cut(Shape::Halves), "cut apart: two parts"),
        (Self::Cut(Shape::Some), "cut: some links"),
        (Self::Cut(Shape::OneWay), "cut: some links, one way"),
        (Self::Stop(Stop::PowerLoss), "power lost"),
        (Self::Stop(Stop::Kill), "agent killed"),
        (Self::Host(HostFault::Application), "application down"),
        (Self::Host(HostFault::FullDisk), "disk full"),
        (Self::Host(HostFault::SlowDisk), "disk slow"),
        (Self::Host(HostFault::WallClock), "wall clock wrong"),
        (Self::Host(HostFault::Halt), "agent stands still"),
        (Self::Host(HostFault::Rot), "disk damaged"),
        (Self::Host(HostFault::Mute), "agent mute"),
        (Self::Host(HostFault::RaftAttack), "consensus besieged"),
        (Self::Stop(Stop::Restore), "server set back"),
        (Self::Stop(Stop::Loss), "server replaced"),
        (Self::Compromise(Attack::Flood), "server floods"),
        (Self::Compromise(Attack::Equivocation), "server two-faced"),
        (Self::Stop(Stop::Restart), "agent restarted"),
        (Self::Host(HostFault::FalseAccusation), "server slanders"),
        (Self::Host(HostFault::HostKey), "host key exchanged"),
        (Self::Host(HostFault::Front), "site shut to visitors"),
        (Self::Host(HostFault::Address), "address refused"),
        (Self::Host(HostFault::Censor), "leader sits on orders"),
        (Self::Host(HostFault::Copy), "server copied"),
        (Self::Host(HostFault::Move), "server moved"),
    ];

    /// Whether `vopr` supports this fault. It has no external checks.
    #[must_use]
    pub const fn applies_to_vopr(self) -> bool {
        !matches!(
            self,
            Self::Stop(Stop::Restart)
                | Self::Host(
                    HostFault::FalseAccusation
                        | HostFault::HostKey
                        | HostFault::Front
                        | HostFault::Address
                        | HostFault::Censor
                        | HostFault::Move
                )
        )
    }

    /// Whether `cores` supports this fault. Disk faults need whole agents. Rollbacks have separate runs:
    /// [`crate::cores::run_with_rollbacks`].
    #[must_use]
    pub const fn applies_to_cores(self) -> bool {
        !matches!(
            self,
            Self::Host(HostFault::SlowDisk | HostFault::Rot | HostFault::RaftAttack)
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
pub struct LinkQuality {
    /// The minimum one-way delay.
    pub delay_ms: u64,
    /// The largest extra delay. It can reorder packets.
    pub jitter_ms: u64,
    /// Packets lost, in ppm.
    pub loss_ppm: u64,
    /// Datagrams that come twice, in ppm.
    pub twice_ppm: u64,
}

impl LinkQuality {
    /// How long this packet takes, in ms.
    pub fn delay(&self, rng: &mut Rng) -> u64 {
        self.delay_ms + rng.below(self.jitter_ms + 1)
    }
}

/// Counts of injected faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    /// By kind.
    pub faults: BTreeMap<Fault, u64>,
    /// Directed links that were cut, restored or degraded.
    pub links: u64,
}

/// One run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How many nodes, all of them voters.
    pub nodes: u64,
    /// How often a leader sends a heartbeat.
    pub heartbeat: Duration,
    /// How long followers refuse other candidates after they heard from a leader.
    pub election_timeout: Duration,
    /// The entries between two snapshots. Only `vopr` makes snapshots.
    pub snapshot_entries: u64,
    /// The endpoint's lease, in ms.
    pub lease_ms: u32,
    /// The network conditions without a fault.
    pub fair: LinkQuality,
    /// The enabled faults.
    pub faults: Vec<Fault>,
    /// The longest time between two faults, in ms.
    pub calm_ms: u64,
    /// The longest time between two operator commands.
    pub orders_ms: u64,
    /// How long a disk takes to sync, in ms.
    pub sync_ms: u64,
    /// The rate of each node's clock, in ns per true ms.
    pub rates: Vec<u64>,
    pub releases: Releases,
}

impl Plan {
    /// Draws a plan from the faults that `may_strike` allows.
    pub fn draw(rng: &mut Rng, releases: Releases, may_strike: impl Fn(Fault) -> bool) -> Self {
        // Cost grows with the cube of the mesh size, while three nodes reproduce most failures (Yuan et al.,
        // OSDI 2014).
        let nodes = rng.pick(&[3, 3, 3, 3, 3, 3, 4, 5, 5, 7]);
        let heartbeat_ms = rng.pick(&[100, 200, 300, 500]);
        let election_ms = heartbeat_ms * rng.between(4, 8);
        let lease_ms = rng.pick(&[500_u32, 1_000, 1_500, 3_000]);
        // A lease must outlast several round trips, or no node could hold it.
        let delay_ms = rng.between(1, u64::from(lease_ms / 50).min(heartbeat_ms / 10));
        let fair = LinkQuality { delay_ms, jitter_ms: delay_ms, loss_ppm: 0, twice_ppm: 0 };
        let extreme = rng.chance(500_000);
        let rates = (0..nodes).map(|_| draw_rate(rng, extreme)).collect();
        let snapshot_entries = rng.pick(&[40, 200, 1_000]);
        Self {
            nodes,
            heartbeat: Duration::from_millis(heartbeat_ms),
            election_timeout: Duration::from_millis(election_ms),
            snapshot_entries,
            lease_ms,
            fair,
            faults: draw_faults(rng, may_strike),
            calm_ms: rng.pick(&[5_000, 15_000, 30_000]),
            orders_ms: rng.pick(&[2_000, 10_000, 30_000]),
            sync_ms: rng.between(0, 10),
            rates,
            releases,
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

/// Draws the network conditions of [`Fault::LinkQuality`].
pub fn bad_link_quality(fair: LinkQuality, rng: &mut Rng) -> LinkQuality {
    LinkQuality {
        delay_ms: fair.delay_ms * rng.between(1, 4),
        jitter_ms: rng.pick(&[fair.jitter_ms, 100, 800]),
        loss_ppm: rng.between(0, 300_000),
        twice_ppm: rng.between(0, 200_000),
    }
}

/// Chooses the links to cut.
pub fn links(shape: Shape, nodes: &[NodeId], node: NodeId, rng: &mut Rng) -> BTreeSet<(NodeId, NodeId)> {
    let mut part: Vec<NodeId> = nodes.to_vec();
    rng.shuffle(&mut part);
    part.truncate(nodes.len() / 2);
    let mut all = BTreeSet::new();
    for one in nodes {
        for other in nodes.iter().filter(|other| *other != one) {
            let cut = match shape {
                Shape::One => *one == node || *other == node,
                Shape::Halves => part.contains(one) != part.contains(other),
                Shape::Some => one < other && rng.chance(400_000),
                Shape::OneWay => rng.chance(300_000),
            };
            if cut {
                all.insert((*one, *other));
                if shape != Shape::OneWay {
                    all.insert((*other, *one));
                }
            }
        }
    }
    all
}
