//! The kinds of faults, and what of a node each of them takes.

use serde::Serialize;

/// One kind of fault. All but the last three last for a while and are undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// `kill -9` of the agent.
    AgentKilled,
    /// SIGSTOP, and SIGCONT later: a node that wakes up and believes that no time has passed.
    AgentStopped,
    /// SIGTERM, as by an upgrade.
    AgentEnded,
    /// The agent gets a fifth of the processor, in slices.
    Overloaded,
    /// Cable and all processes.
    HostLost,
    /// No carrier.
    LinkDown,
    /// No carrier, several times a second.
    LinkFlaps,
    /// Nobody reaches it, and it reaches nobody.
    CutOff,
    /// The same, but visitors reach it.
    CutOffFromNodes,
    /// It sends to the nodes, and hears none.
    Deaf,
    /// It hears the nodes, and none hears it.
    Mute,
    /// One other node and it do not reach each other; everybody else reaches both.
    Estranged,
    /// Frames to and from it are late.
    Delay,
    /// Some of them much later than others.
    Jitter,
    /// Some are lost.
    Loss,
    /// Some arrive twice, and many in another order.
    Scrambled,
    /// The wall clock jumps, by up to a day either way.
    ClockJumps,
    /// No byte fits onto the disk of its store.
    DiskFull,
    /// The application is dead.
    SiteDead,
    /// The application accepts and never answers.
    SiteHangs,
    /// Somebody deletes the endpoint's address on its holder.
    AddressDeleted,
    /// The operator moves the endpoint to it.
    Moved,
    /// All agents are killed at once, and started again.
    AllRestart,
}

/// What a fault takes hold of: two faults of one node never have a part in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The agent's process.
    Agent,
    /// The application.
    Site,
    /// Who reaches whom.
    Link,
    /// How well.
    Air,
    /// The wall clock.
    Clock,
    /// The disk.
    Disk,
}

impl Kind {
    /// All of them.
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

    /// What it takes hold of.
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
            Self::Delay | Self::Jitter | Self::Loss | Self::Scrambled => &[Part::Air],
            Self::ClockJumps => &[Part::Clock],
            Self::DiskFull => &[Part::Disk],
            Self::SiteDead | Self::SiteHangs => &[Part::Site],
            Self::AddressDeleted | Self::Moved => &[],
        }
    }

    /// Whether a mesh may have to go on without the node: never more of them at a time than it can lose, except on
    /// purpose.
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
