//! Notifications of incidents, and the record of their delivery.
//!
//! **Invariant.** Delivery is at least once. A notification counts as delivered only when the log has the
//! sender's signed [`Delivery`]; until then the leader retries. If the sender is isolated soon afterwards,
//! the notification is sent again, because its claim may be false.

pub(crate) mod downtime;
pub mod heartbeat;
mod kinds;
pub(crate) mod outbox;
mod planned;
pub(crate) mod second_sender;
pub mod spec;
mod state;
mod story;
mod wording;

use crate::id::{Name, NodeId};
use crate::incident::Incident;
use crate::limits::INCIDENTS_MAX;
use crate::sign::Statement;
pub use crate::site::values::Secret;
use crate::time::Span;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
pub use spec::{Channel, Security, Style};

/// Whether a notification is about the start or the end of an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    Begun,
    Over,
}

/// Records that a recipient was notified of an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub phase: Phase,
    /// The sender. `None` if the incident was closed before the recipient was added.
    pub by: Option<NodeId>,
}

/// A pending notification of one incident.
#[derive(Clone, Copy, Debug)]
pub struct PendingNotification<'i> {
    pub incident: &'i Incident,
    pub phase: Phase,
    /// Whether the recipient was already notified of its start.
    pub begun: bool,
}

impl PendingNotification<'_> {
    /// Identifies this notification in a [`Delivery`].
    #[must_use]
    pub const fn key(&self) -> (u64, Phase) {
        (self.incident.id, self.phase)
    }
}

/// Delivered notifications, by recipient and incident ID.
pub type Marks = BTreeMap<Name, BTreeMap<u64, Mark>>;

/// A node's statement that it delivered notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub to: Name,
    /// Incident IDs and their phases.
    pub told: Vec<(u64, Phase)>,
}

impl Statement for Delivery {
    const CONTEXT: &'static str = "stead delivery v1";
    const BYTES_MAX: usize = 16 * INCIDENTS_MAX;
}

/// Why a notification was not delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undelivered {
    /// The error text. It contains no secrets.
    pub why: String,
    /// The retry delay that the recipient asked for, or zero.
    pub wait: Span,
}

impl From<String> for Undelivered {
    fn from(why: String) -> Self {
        Self { why, wait: Span::ZERO }
    }
}

/// A notification to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub to: Name,
    pub channel: Channel,
    /// A deduplication key: equal for equal content.
    pub key: String,
    /// One line.
    pub title: String,
    pub text: String,
    /// Whether it should wake the operator.
    pub urgent: bool,
}

/// The delivery status of a recipient, as the leader reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecipientSeen {
    pub to: Name,
    /// The number of incidents with a pending notification.
    pub waiting: u32,
    /// The last error, and for how many milliseconds delivery has been failing.
    pub failing: Option<(String, u64)>,
}
