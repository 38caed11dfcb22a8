//! The policy of the SYN limit (`[guard]`): how many outbound connections a server may open.
//!
//! A running agent renews a dead-man timer (`licence`) in the kernel. While the timer runs, connections open
//! freely, up to a ceiling. When it is withdrawn or expires, only the default limit and the allow-list
//! remain.
//!
//! **Invariant.** A policy that passes [`GuardPolicy::check`] always leaves a limit in the kernel: no rate is
//! zero or unlimited, except for a ceiling that is turned off.
//!
//! Deliberately absent: when to throttle or quarantine (the detectors decide) and how the kernel does it.

use crate::site::SettingError;
use alloc::{format, string::String, vec::Vec};
use core::{fmt, net::IpAddr};
use serde::{Deserialize, Serialize};

/// Entries of one allow-list.
pub const ALLOWED_MAX: usize = 64;
/// Destinations that a quarantined host may still reach.
pub const FRIENDS_MAX: usize = 128;
/// The highest rate that an entry or a ceiling may name, in SYNs a second.
pub const RATE_MAX: u32 = 100_000;
/// The shortest dead-man timer: below it, one slow renewal would throttle a healthy node.
pub const DEAD_MAN_TIMER_MS_MIN: u32 = 1_000;
/// The longest dead-man timer: a host stays unthrottled for this long after its agent dies.
pub const DEAD_MAN_TIMER_MS_MAX: u32 = 30_000;

/// An IP network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Prefix {
    /// The network address; the host bits are zero.
    pub address: IpAddr,
    /// The prefix length: 1 to 32 or 128.
    pub bits: u8,
}

/// A token-bucket rate of SYNs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    pub per_second: u32,
    pub burst: u32,
}

/// An allow-list entry: destinations with their own rate, even while throttled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowed {
    pub to: Prefix,
    /// `None` matches every port.
    pub port: Option<u16>,
    pub rate: Rate,
}

/// The limits on a server's outbound SYNs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardPolicy {
    /// The rate while throttled, to any destination.
    pub limit: Rate,
    /// The rate while the dead-man timer runs, to destinations outside the allow-list. It caps a flood before
    /// it is detected. `None` is unlimited.
    pub ceiling: Option<Rate>,
    /// Allowed while throttled, in addition to `limit`.
    pub allowed: Vec<Allowed>,
    /// The duration of the dead-man timer.
    pub licence_ms: u32,
    /// How often the agent renews the timer.
    pub renew_every_ms: u32,
    /// Destinations that a quarantined host may still reach: mesh peers, DNS servers, the operator.
    pub friends: Vec<Prefix>,
}

impl Default for GuardPolicy {
    fn default() -> Self {
        Self {
            limit: Rate { per_second: 10, burst: 10 },
            ceiling: Some(Rate { per_second: 2_000, burst: 2_000 }),
            allowed: Vec::new(),
            licence_ms: 3_000,
            renew_every_ms: 500,
            friends: Vec::new(),
        }
    }
}

impl GuardPolicy {
    /// Returns all validation errors.
    #[must_use]
    pub fn check(&self) -> Vec<SettingError> {
        let mut errors = Vec::new();
        let mut report_error = |key: String, text: String| errors.push(SettingError { key, text });
        self.limit.check("guard.limit", &mut report_error);
        if let Some(ceiling) = self.ceiling {
            ceiling.check("guard.ceiling", &mut report_error);
            if ceiling.per_second < self.limit.per_second {
                let limit = self.limit.per_second;
                report_error(
                    "guard.ceiling".into(),
                    format!("below the limit without a licence; write at least {limit}/s"),
                );
            }
        }
        if !(DEAD_MAN_TIMER_MS_MIN..=DEAD_MAN_TIMER_MS_MAX).contains(&self.licence_ms) {
            report_error(
                "guard.licence".into(),
                format!("write {DEAD_MAN_TIMER_MS_MIN} to {DEAD_MAN_TIMER_MS_MAX} ms"),
            );
        }
        if self.renew_every_ms == 0 || self.renew_every_ms > self.licence_ms / 3 {
            report_error(
                "guard.renew".into(),
                format!("write 1 to {} ms, a third of the licence", self.licence_ms / 3),
            );
        }
        if self.allowed.len() > ALLOWED_MAX {
            report_error(
                "guard.allow".into(),
                format!("{} entries; at most {ALLOWED_MAX}", self.allowed.len()),
            );
        }
        if self.friends.len() > FRIENDS_MAX {
            report_error(
                "guard.friends".into(),
                format!("{} entries; at most {FRIENDS_MAX}", self.friends.len()),
            );
        }
        for (index, entry) in self.allowed.iter().enumerate() {
            entry.to.check(&format!("guard.allow.{index}"), &mut report_error);
            entry.rate.check(&format!("guard.allow.{index}.rate"), &mut report_error);
            if entry.port == Some(0) {
                report_error(
                    format!("guard.allow.{index}.port"),
                    "write 1 to 65535, or no port for each".into(),
                );
            }
        }
        for (index, friend) in self.friends.iter().enumerate() {
            friend.check(&format!("guard.friends.{index}"), &mut report_error);
        }
        errors
    }
}

impl Rate {
    fn check(self, key: &str, report_error: &mut impl FnMut(String, String)) {
        if !(1..=RATE_MAX).contains(&self.per_second) || !(1..=RATE_MAX).contains(&self.burst) {
            report_error(key.into(), format!("write a rate and a burst of 1 to {RATE_MAX}"));
        }
    }
}

/// Without the length if it is a single address.
impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, bits } = self;
        if *self == Self::host(*address) { write!(f, "{address}") } else { write!(f, "{address}/{bits}") }
    }
}

impl Prefix {
    /// The prefix of a single address.
    #[must_use]
    pub const fn host(address: IpAddr) -> Self {
        Self { address, bits: if address.is_ipv4() { 32 } else { 128 } }
    }

    /// The network of this length that contains `address`.
    #[must_use]
    pub fn around(address: IpAddr, bits: u8) -> Self {
        let host_bits = u32::from(Self::host(address).bits.saturating_sub(bits));
        let address = match address {
            IpAddr::V4(it) => {
                IpAddr::V4((it.to_bits() & u32::MAX.checked_shl(host_bits).unwrap_or(0)).into())
            }
            IpAddr::V6(it) => {
                IpAddr::V6((it.to_bits() & u128::MAX.checked_shl(host_bits).unwrap_or(0)).into())
            }
        };
        Self { address, bits }
    }

    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        Self::around(address, self.bits) == self
    }

    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.address) || other.contains(self.address)
    }

    pub(crate) fn check(self, key: &str, report_error: &mut impl FnMut(String, String)) {
        let (value, width) = match self.address {
            IpAddr::V4(address) => (u128::from(u32::from(address)), 32),
            IpAddr::V6(address) => (u128::from(address), 128),
        };
        if self.bits == 0 || self.bits > width {
            report_error(key.into(), format!("/{} is no prefix here; write /1 to /{width}", self.bits));
            return;
        }
        let host_bits = u32::from(width.saturating_sub(self.bits));
        if 1_u128.checked_shl(host_bits).is_some_and(|first| value & first.wrapping_sub(1) != 0) {
            report_error(
                key.into(),
                format!("{}/{} has bits behind its prefix; write zeros there", self.address, self.bits),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn the_default_can_be_enforced() {
        assert_eq!(GuardPolicy::default().check(), []);
    }

    #[test]
    fn all_errors_are_returned_at_once() {
        let to = Prefix { address: "192.0.2.1".parse().unwrap(), bits: 24 };
        let none = Rate { per_second: 0, burst: 1 };
        let policy = GuardPolicy {
            limit: none,
            licence_ms: 10,
            renew_every_ms: 9,
            allowed: vec![Allowed { to, port: Some(0), rate: none }],
            friends: vec![Prefix { bits: 33, ..to }],
            ..GuardPolicy::default()
        };
        let keys: Vec<_> = policy.check().into_iter().map(|error| error.key).collect();
        assert_eq!(
            keys,
            [
                "guard.limit",
                "guard.licence",
                "guard.renew",
                "guard.allow.0",
                "guard.allow.0.rate",
                "guard.allow.0.port",
                "guard.friends.0"
            ]
        );
    }

    #[test]
    fn a_host_is_a_whole_prefix() {
        for host in ["192.0.2.1", "2001:db8::1"] {
            let friends = vec![Prefix::host(host.parse().unwrap())];
            assert_eq!(GuardPolicy { friends, ..GuardPolicy::default() }.check(), []);
        }
    }
}
