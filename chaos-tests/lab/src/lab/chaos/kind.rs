//! The kinds of faults, and the parts of a node that they affect.

use serde::Serialize;

/// One kind of fault. All but the last three last for a while and are undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// `kill -9` of the agent.
    AgentKilled,
    /// SIGSTOP, then SIGCONT: the agent resumes with stale state.
    AgentStopped,
    /// SIGTERM, as by an upgrade.
    AgentEnded,
    /// The agent gets a fifth of the processor, in slices.
    Overloaded,
    /// The link goes down and all processes are killed.
    HostLost,
    /// No carrier.
    LinkDown,
    /// No carrier, several times a second.
    LinkFlaps,
    /// Partitioned from all hosts.
    CutOff,
    /// Partitioned from the other nodes, but not from visitors.
    CutOffFromNodes,
    /// Packets from other nodes are dropped.
    Deaf,
    /// Packets to other nodes are dropped.
    Mute,
    /// Partitioned from one other node only.
    Estranged,
    /// Frames are delayed in both directions.
    Delay,
    /// The delay varies widely.
    Jitter,
    /// Frames are lost.
    Loss,
    /// Frames are duplicated and reordered.
    Scrambled,
    /// The wall clock jumps, by up to a day either way.
    ClockJumps,
    /// The disk of the store is full.
    DiskFull,
    /// The application is dead.
    SiteDead,
    /// The application accepts and never answers.
    SiteHangs,
    /// The endpoint's address is deleted on the holder.
    AddressDeleted,
    /// The operator moves the endpoint to it.
    Moved,
    /// All agents are killed at once, and started again.
    AllRestart,
}

/// The part of a node that a fault affects. Two faults of one node never share a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The agent's process.
    Agent,
    /// The application.
    Site,
    /// Reachability.
    Link,
    /// Link quality.
    LinkQuality,
    /// The wall clock.
    Clock,
    Disk,
}

impl Kind {
    pub const ALL: [Self; 23] = [
        Self::AgentKilled,
        Self::AgentStopped,
        Self::AgentEnded,
        Self::Overloaded,
        Self::HostLost,
        Self::LinkDown,
        Self::LinkFlaps,
        Self::CutOff,
        Self::CutOffFromNodes,
        Self::Deaf,
        Self::Mute,
        Self::Estranged,
        Self::Delay,
        Self::Jitter,
        Self::Loss,
        Self::Scrambled,
        Self::ClockJumps,
        Self::DiskFull,
        Self::SiteDead,
        Self::SiteHangs,
        Self::AddressDeleted,
        Self::Moved,
        Self::AllRestart,
    ];

    /// Its name in tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AgentKilled => "agent-killed",
            Self::AgentStopped => "agent-stopped",
            Self::AgentEnded => "agent-ended",
            Self::Overloaded => "overloaded",
            Self::HostLost => "host-lost",
            Self::LinkDown => "link-down",
            Self::LinkFlaps => "link-flaps",
            Self::CutOff => "cut-off",
            Self::CutOffFromNodes => "cut-off-from-nodes",
            Self::Deaf => "deaf",
            Self::Mute => "mute",
            Self::Estranged => "estranged",
            Self::Delay => "delay",
            Self::Jitter => "jitter",
            Self::Loss => "loss",
            Self::Scrambled => "scrambled",
            Self::ClockJumps => "clock-jumps",
            Self::DiskFull => "disk-full",
            Self::SiteDead => "site-dead",
            Self::SiteHangs => "site-hangs",
            Self::AddressDeleted => "address-deleted",
            Self::Moved => "moved",
            Self::AllRestart => "all-restart",
        }
    }

    #[must_use]
    pub const fn parts(self) -> &'static [Part] {
        match self {
            Self::AgentKilled
            | Self::AgentStopped
            | Self::AgentEnded
            | Self::Overloaded
            | Self::AllRestart => &[Part::Agent],
            Self::HostLost => &[Part::Agent, Part::Site, Part::Link],
            Self::LinkDown
            | Self::LinkFlaps
            | Self::CutOff
            | Self::CutOffFromNodes
            | Self::Deaf
            | Self::Mute
            | Self::Estranged => &[Part::Link],
            Self::Delay | Self::Jitter | Self::Loss | Self::Scrambled => &[Part::LinkQuality],
            Self::ClockJumps => &[Part::Clock],
            Self::DiskFull => &[Part::Disk],
            Self::SiteDead | Self::SiteHangs => &[Part::Site],
            Self::AddressDeleted | Self::Moved => &[],
        }
    }

    /// Whether the fault may take the node out of service. Such faults hit a majority only in rounds that
    /// intend it.
    #[must_use]
    pub const fn breaks(self) -> bool {
        match self {
            Self::Delay | Self::Jitter | Self::ClockJumps | Self::AddressDeleted | Self::Moved => false,
            Self::AgentKilled
            | Self::AgentStopped
            | Self::AgentEnded
            | Self::Overloaded
            | Self::HostLost
            | Self::LinkDown
            | Self::LinkFlaps
            | Self::CutOff
            | Self::CutOffFromNodes
            | Self::Deaf
            | Self::Mute
            | Self::Estranged
            | Self::Loss
            | Self::Scrambled
            | Self::DiskFull
            | Self::SiteDead
            | Self::SiteHangs
            | Self::AllRestart => true,
        }
    }
}
