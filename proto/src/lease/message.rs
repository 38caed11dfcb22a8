//! Lease messages. They are datagrams and may be lost, delayed, duplicated or reordered.
//!
//! **Invariant.** No node interprets another node's clock: `seq` is opaque to the voter, which only echoes
//! it. TLS authenticates the sender, so messages do not name it.

use super::span::Length;
use crate::codec::versions::is_default;
use crate::id::NodeId;
use crate::plan::Epoch;
use serde::{Deserialize, Serialize};

/// A message about one endpoint's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Requests a promise to agree to no other node. Also shows non-voters which node is the holder.
    Ask {
        /// An epoch that the plan assigns to the sender.
        epoch: Epoch,
        /// The configuration that the sender applied.
        config_index: u64,
        /// Echoed in the answer.
        seq: u64,
        /// `None` for the length in the plan.
        #[serde(default, skip_serializing_if = "is_default")]
        length: Option<Length>,
    },
    /// A voter's answer to a [`Message::Ask`].
    Answer {
        /// Copied from the request.
        epoch: Epoch,
        /// The configuration that the voter applied.
        config_index: u64,
        /// Copied from the request.
        seq: u64,
        verdict: Verdict,
        /// Copied from the request.
        #[serde(default, skip_serializing_if = "is_default")]
        length: Option<Length>,
    },
    /// The sender's gate is closed, and it will never use this or an earlier epoch again.
    Release {
        /// The last epoch that the sender asked for.
        epoch: Epoch,
        /// The successor that should ask next. The other nodes wait a little.
        next: Option<NodeId>,
    },
    /// Like [`Message::Ask`], but for a lease that outlasts a restart of the sender's agent.
    Prolong { epoch: Epoch, config_index: u64, seq: u64 },
    /// A voter's agreement to a [`Message::Prolong`], with the fields of a [`Message::Answer`]. A refusal is not sent.
    Prolonged { epoch: Epoch, config_index: u64, seq: u64 },
}

/// A voter's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The voter will agree to no other node for as long as the requested lease can last.
    Agreed,
    Refused {
        /// The highest epoch that this voter has agreed to or burned. A new request must be above it.
        highest: Epoch,
        /// The delay before the next request.
        retry_after_ms: u32,
        /// The node that has the voter's promise.
        promised_to: Option<NodeId>,
    },
}
