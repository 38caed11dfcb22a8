//! The traffic part of a node's report.

use crate::detect::{Detector, Inbound, Level};
use alloc::{string::String, vec::Vec};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// Targets in one flood record.
pub const TARGETS_MAX: usize = 4;
/// Processes in one flood record.
pub const SENDERS_MAX: usize = 4;
/// Bytes of one process name.
pub const SENDER_BYTES_MAX: usize = 64;

/// A node's traffic, from its sensors and detectors. All rates are per second, over the last second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSeen {
    pub out: OutSeen,
    pub inbound: InSeen,
    pub posture: ThrottleState,
    /// Every detector that is not calm.
    pub alarms: Vec<(Detector, Level)>,
    /// The current outgoing flood, or one that ended within the last minute.
    pub flood: Option<Flood>,
    /// The current incoming flood, or one that ended within the last minute.
    pub attack: Option<Attacked>,
    /// Detectors that had input and lost it.
    pub blinded: Vec<Detector>,
    /// Tampering within the last minute: a sentence on which sensor or rule was removed or changed.
    pub meddled: Option<String>,
}

/// Outbound SYNs (without ACK).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutSeen {
    /// Sent or forwarded by this host, including dropped ones.
    pub syn: u32,
    /// Of these, dropped in the kernel.
    pub cut: u32,
    /// Of those seen at tc, from raw and packet sockets.
    pub forged: u32,
    /// Of those seen at tc, without an answer.
    pub unanswered: u32,
    /// Their distinct destinations, estimated.
    pub destinations: u32,
    /// The most frequent destination, and its share in thousandths.
    pub top: Option<(IpAddr, u16)>,
}

/// Inbound SYNs (without ACK).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InSeen {
    pub syn: u32,
    /// SYNs that hit a full queue.
    pub queue_full: u32,
    pub state: Inbound,
    /// The peer address that a flood comes from, and its peak rate. The address may be forged.
    pub member: Option<(IpAddr, u32)>,
    /// Whether the SYN proxy is active.
    pub shielded: bool,
    /// The fullest accept queue of the endpoints' ports.
    pub fullest: Option<QueueSeen>,
}

/// The accept queue of one listening socket. A full queue means a slow application: a SYN flood completes no
/// handshake and does not fill it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSeen {
    pub port: u16,
    /// Waiting connections.
    pub used: u32,
    /// The capacity of the queue.
    pub max: u32,
}

/// How a node limits its outbound SYNs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ThrottleState {
    /// The kernel has no SYN limit: the node can only report floods.
    #[default]
    Unlimited,
    /// The dead-man timer runs: connections open freely, up to the ceiling.
    Free,
    /// Restricted to the SYN limit and the allow-list.
    Throttled,
}

/// The record of an outgoing flood.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flood {
    /// By the clock of the reporting node.
    pub began_unix_ms: u64,
    pub ended_unix_ms: Option<u64>,
    /// The highest alarm level.
    pub worst: Level,
    /// The detectors that raised an alarm, in that order.
    pub detectors: Vec<Detector>,
    /// The highest rate, in SYNs a second.
    pub peak: u32,
    /// All SYNs, including legitimate ones and those of the second before detection.
    pub sent: u64,
    /// How many of them left the host.
    pub escaped: u64,
    /// The destinations, most frequent first.
    pub targets: Vec<IpAddr>,
    /// The programs that had a raw or packet socket open while forged SYNs were seen, as `comm[pid] file`.
    pub senders: Vec<String>,
}

/// The record of an incoming flood.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attacked {
    /// By the clock of the reporting node.
    pub began_unix_ms: u64,
    pub ended_unix_ms: Option<u64>,
    /// The highest rate, in SYNs a second.
    pub peak: u32,
    /// All SYNs, including those of visitors and those of the second before detection.
    pub received: u64,
    /// SYNs that hit a full queue.
    pub queue_full: u64,
}
