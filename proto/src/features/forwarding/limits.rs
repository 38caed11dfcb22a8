//! The limits of a forwarder.
//!
//! **Invariant.** Only a stalled connection holds data, so [`STALLED_MAX`] windows bound the buffers: 128 MiB.

use crate::time::Span;
use core::net::{IpAddr, Ipv6Addr};

/// Open connections, from visitors and from peers together.
pub const CONNECTIONS_MAX: u32 = 16_384;
/// Connections whose data waits for a slow receiver. One more ends the one that has waited longest.
pub const STALLED_MAX: usize = 512;
/// Unread bytes of one connection in one direction. At a round trip of 20 ms, this allows 100 Mbit/s.
pub const WINDOW_BYTES: u32 = 256 * 1024;
/// How long a visitor waits for a server that accepts the connection. It covers a takeover or a restart.
pub const WAIT_MAX: Span = Span::from_ms(10_000);
/// How long a new holder lets visitors wait for the start of its application. They wait so much longer than [`WAIT_MAX`].
pub const START_AWAITED_FOR: Span = Span::from_ms(20_000);

/// How far a connection has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// No byte has passed.
    Silent,
    Open,
    /// One direction has ended.
    HalfClosed,
}

impl Stage {
    /// How long a connection may be idle before it is reset.
    #[must_use]
    pub const fn idle_max(self) -> Span {
        Span::from_ms(match self {
            Self::Silent => 60_000,
            Self::Open => 3_600_000,
            Self::HalfClosed => 300_000,
        })
    }
}

/// What counts as one visitor: an IPv4 address, or an IPv6 network of 64 bits.
#[must_use]
pub fn visitor_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// How many streams a peer may have while `open` connections exist. quinn keeps a buffer for each permitted stream,
/// so the limit follows the demand.
#[must_use]
pub fn streams_max(open: u64) -> u32 {
    const SPARE_MIN: u64 = 256;
    u32::try_from((2 * open + SPARE_MIN).next_power_of_two()).unwrap_or(u32::MAX).min(CONNECTIONS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_visitor_gains_nothing_from_more_addresses_of_one_ipv6_network() {
        let of = |text: &str| visitor_of(text.parse().unwrap());
        assert_eq!(of("2001:db8:0:1::1"), of("2001:db8:0:1:ffff::2"));
        assert_ne!(of("2001:db8:0:1::1"), of("2001:db8:0:2::1"));
        assert_ne!(of("::ffff:192.0.2.1"), of("::ffff:192.0.2.2"));
    }
}
