//! The lease state that must survive an agent restart, but not a reboot.
//!
//! It is kept in one tmpfs file per endpoint; the boot id identifies a stale file. Instants are stored as
//! nanoseconds of `CLOCK_BOOTTIME`, which are valid as long as the boot id is the same.
//!
//! **Invariant.** A record never allows more than the state that it was taken from.

use crate::id::NodeId;
use crate::plan::Epoch;
use crate::rules::{Rule, Rules};
use crate::time::{Instant, Span};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// The kernel's `/proc/sys/kernel/random/boot_id`: new at every boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootId(pub [u8; 16]);

/// The present boot of a server.
#[derive(Clone, Copy, Debug)]
pub struct Boot {
    pub id: BootId,
    /// No process of an earlier boot ran after this time.
    pub began: Instant,
}

impl Boot {
    /// The latest time at which a promise can have been given that no record has. The silence counts from then (P7).
    /// `previous` is the boot in which the previous agent ran, if that is known and was on this machine.
    #[must_use]
    pub fn last_forgotten_promise(self, rules: Rules, previous: Option<BootId>, now: Instant) -> Instant {
        let is_first_agent = previous.is_some_and(|id| id != self.id || !rules.has(Rule::P7Boot));
        if is_first_agent { self.began.min(now) } else { now }
    }
}

/// The saved state of one endpoint's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The boot in which it was written.
    pub boot_id: BootId,
    /// The highest epoch that this node agreed to, or that is burned here.
    pub highest: Epoch,
    /// `highest` itself is burned.
    pub spent: bool,
    /// The last promise, even if it has expired.
    pub promise: Option<Promise>,
    /// The newest configuration seen.
    pub config_index: u64,
    /// When that configuration was first seen, since boot.
    pub config_since_ns: u64,
    /// Until when a voter that lost its record stays silent, since boot.
    pub silent_until_ns: u64,
    pub held: Option<Held>,
}

/// A voter's promise to agree to only one node for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    pub to: NodeId,
    /// The latest epoch, if the promise continued through several.
    pub epoch: Epoch,
    /// The epoch under which it began.
    pub first: Epoch,
    /// The address that the holder may serve. No other endpoint gets it while the promise is valid.
    pub address: IpAddr,
    pub(crate) end_ns: u64,
    /// The duration, from the receipt of a request for `epoch`.
    pub(crate) length: Span,
    /// The longest such duration among the earlier epochs.
    pub(crate) length_before: Span,
}

impl Promise {
    /// When it ends, on this node's clock.
    #[must_use]
    pub const fn end(&self) -> Instant {
        Instant::from_ns(self.end_ns)
    }

    /// Whether it is still valid at `now`.
    #[must_use]
    pub fn runs(&self, now: Instant) -> bool {
        now < self.end()
    }

    pub(crate) fn binds_against(&self, asker: NodeId, now: Instant) -> bool {
        self.to != asker && self.runs(now)
    }
}

/// A lease that was held when the record was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub epoch: Epoch,
    /// The highest epoch requested while holding (a move to a newer plan may be in progress).
    pub asked: Epoch,
    pub address: IpAddr,
    pub(crate) lease: Span,
    pub(crate) until_ns: u64,
}
