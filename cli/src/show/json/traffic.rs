//! SYN traffic as JSON.

use super::{Alarm, DetectorLevel, Opinion, Posture};
use serde::Serialize;

/// `syn`: the SYN traffic of every node. `--watch` prints one line per poll: twice a second, less often while
/// a node is silent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Syn {
    /// The nodes, by ID.
    pub nodes: Vec<Traffic>,
}

/// One node's self-reported traffic. All rates are per second, over the last second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Traffic {
    /// The node's name.
    pub node: String,
    /// Its answer compared with the majority.
    pub opinion: Opinion,
    /// How its answer differs, or why there is none.
    pub details: Vec<String>,
    /// The age of this data if it comes from a peer's copy of the node's report; `null` if the node answered
    /// or nothing is known.
    pub age_ms: Option<u64>,
    pub posture: Posture,
    /// Outbound SYNs; `null` if unknown.
    pub out: Option<Outgoing>,
    /// Inbound SYNs; `null` if unknown.
    pub inbound: Option<Incoming>,
    /// The detectors that fire or have no input, by code.
    pub detectors: Vec<DetectorState>,
    /// How its sensors or rules were tampered with in the last minute.
    pub meddled: Option<String>,
    /// An outbound flood, ongoing or within the last minute.
    pub flood: Option<OutboundFlood>,
    /// An inbound flood, ongoing or within the last minute.
    pub attack: Option<InboundFlood>,
}

/// Outbound SYNs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Outgoing {
    /// SYNs that the node sent or forwarded, including blocked ones.
    pub syn: u32,
    /// SYNs that its kernel blocked.
    pub cut: u32,
    /// Unblocked SYNs from raw or packet sockets.
    pub forged: u32,
    /// Unblocked SYNs that got no reply.
    pub unanswered: u32,
    /// The estimated number of destination addresses.
    pub destinations: u32,
    /// The address to which most of them went; `null` if there is none.
    pub top: Option<TopDestination>,
}

/// The most frequent destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopDestination {
    /// Its address.
    pub address: String,
    /// Its share, in thousandths.
    pub share_per_mille: u16,
}

/// Inbound SYNs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Incoming {
    /// All received SYNs.
    pub syn: u32,
    /// SYNs that found a full queue.
    pub queue_full: u32,
    pub alarm: Alarm,
    /// Whether the SYN proxy protects its endpoints.
    pub shielded: bool,
}

/// The state of a detector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DetectorState {
    /// `D1` to `D8`, or `D4-slow`.
    pub code: &'static str,
    pub level: DetectorLevel,
    /// Whether it had input and lost it.
    pub lost: bool,
    /// A description of what it detects.
    pub finds: &'static str,
}

/// A flood that leaves a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OutboundFlood {
    /// When it began, by its node's clock.
    pub began_unix_ms: u64,
    /// When it ended; `null` if it is ongoing.
    pub ended_unix_ms: Option<u64>,
    /// Whether a detector proved it; else it is suspected.
    pub proven: bool,
    /// The codes of the detectors that fired, in order of firing.
    pub detectors: Vec<&'static str>,
    /// The highest rate, per second.
    pub peak: u32,
    /// The total of SYNs sent during the flood, including legitimate ones.
    pub sent: u64,
    /// How many of them left the host.
    pub escaped: u64,
    /// The main destinations, if any stand out.
    pub targets: Vec<String>,
    /// The programs that had a raw or packet socket open meanwhile.
    pub programs: Vec<String>,
}

/// A flood that arrives at a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InboundFlood {
    /// When it began, by its node's clock.
    pub began_unix_ms: u64,
    /// When it ended; `null` if it is ongoing.
    pub ended_unix_ms: Option<u64>,
    /// The highest rate, per second.
    pub peak: u32,
    /// The total of SYNs received during the flood, including those of visitors.
    pub received: u64,
    /// How many of them found a full queue.
    pub queue_full: u64,
}
