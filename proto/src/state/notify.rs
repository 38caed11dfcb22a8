//! Notifications: whom the mesh tells of its incidents, how, and what it has told.
//!
//! **Invariant.** At least once: an incident counts as told only by the signature of the node that delivered the notice,
//! in the log; until then whoever leads tries. What a node delivered that was cut off soon afterwards is told again, since it
//! may have delivered nothing.

use crate::id::{Name, NodeId};
use crate::incident::{Incident, Matter};
use crate::limits::INCIDENTS_MAX;
pub use crate::recipients::{Means, Secret, Security, Style};
use crate::sign::Statement;
use crate::time::Span;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// What of an incident there is to tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// That it has begun.
    Begun,
    /// That it is over.
    Over,
}

/// That something of an incident was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// How much of it.
    pub phase: Phase,
    /// Who delivered it; nobody if it was over before the recipient was named.
    pub by: Option<NodeId>,
}

/// What there is to tell of an incident.
#[derive(Clone, Copy, Debug)]
pub struct Untold<'i> {
    /// Which.
    pub incident: &'i Incident,
    /// How much of it.
    pub phase: Phase,
    /// Whether it was told that it has begun.
    pub begun: bool,
}

impl Untold<'_> {
    /// What a delivery of it is known by.
    #[must_use]
    pub const fn key(&self) -> (u64, Phase) {
        (self.incident.id, self.phase)
    }
}

/// What was told to each recipient, by incident.
pub type Marks = BTreeMap<Name, BTreeMap<u64, Mark>>;

/// A node says that it delivered something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// To whom.
    pub to: Name,
    /// Of which incidents, and how much.
    pub told: Vec<(u64, Phase)>,
}

impl Statement for Delivery {
    const CONTEXT: &'static str = "stead delivery v1";
    const BYTES_MAX: usize = 16 * INCIDENTS_MAX;
}

/// Why a notice was not delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undelivered {
    /// A sentence that says nothing secret.
    pub why: String,
    /// For how long the other side wants to be left alone, if it said so.
    pub wait: Span,
}

impl From<String> for Undelivered {
    fn from(why: String) -> Self {
        Self { why, wait: Span::ZERO }
    }
}

/// Something to deliver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// To whom.
    pub to: Name,
    /// How.
    pub means: Means,
    /// The same for the same content: whoever gets it twice can see that.
    pub key: String,
    /// One line.
    pub title: String,
    /// The rest.
    pub text: String,
    /// Whether it should wake somebody up.
    pub urgent: bool,
}

/// How it stands with a recipient, as the node that leads says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecipientSeen {
    /// Who.
    pub to: Name,
    /// Incidents of which something is still to be told.
    pub waiting: u32,
    /// Why the last attempt failed, and for how long, in milliseconds, they have.
    pub failing: Option<(String, u64)>,
}

impl Matter {
    /// Whether anybody should be told of it: what the mesh does about its own voters all the time is in the record, and who
    /// has a drill made hears of it from the command.
    #[must_use]
    pub const fn is_told(&self) -> bool {
        !matches!(self, Self::Voters | Self::Drill(_))
    }

    /// Whether it should wake somebody up.
    #[must_use]
    pub const fn is_urgent(&self) -> bool {
        match self {
            Self::Vacant(_)
            | Self::Isolated(_)
            | Self::OutboundFlood(_)
            | Self::InboundFlood(_)
            | Self::HostKey(_)
            | Self::LockedOut(_)
            | Self::Neglect(_)
            | Self::Copied(_)
            | Self::RoutingFailed(_)
            | Self::Demoted(_) => true,
            Self::Move(_)
            | Self::NodeLost(_)
            | Self::ServiceDown(..)
            | Self::NodeUnwell(_)
            | Self::Voters
            | Self::OrderRefused(_)
            | Self::Roster
            | Self::SensorBlind(_)
            | Self::Recovery
            | Self::Diverged(_)
            | Self::Drill(_)
            | Self::Trial => false,
        }
    }
}
