//! Detects a SYN flood that arrives from the address of another node.
//!
//! Source addresses can be forged, so this is a reason to check that node, never to sanction it
//! (`isolation/testimony.rs`).
//!
//! **Invariant.** The servers of a site normally open many connections to each other. Only a rate that no
//! site needs, for longer than a burst, is reported.

use crate::time::Span;
use core::net::IpAddr;

/// The lowest rate that counts as a flood, in SYNs per second.
const PER_SECOND_MIN: u32 = 1_000;
/// How long that rate must last.
const DURATION_MIN: Span = Span::from_ms(5_000);

/// The source above the rate, for how long it has been there, and its peak rate.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerFlood(Option<(IpAddr, Span, u32)>);

impl PeerFlood {
    /// Takes the busiest source of the last second and its rate. Returns the flooding source and its peak
    /// rate.
    pub(super) fn tick(&mut self, elapsed: Span, most: Option<(IpAddr, u32)>) -> Option<(IpAddr, u32)> {
        let loud = most.filter(|(_, rate)| *rate >= PER_SECOND_MIN);
        self.0 = loud.map(|(from, rate)| match self.0 {
            Some((known, lasted, peak)) if known == from => (from, lasted.plus(elapsed), peak.max(rate)),
            _ => (from, Span::ZERO, rate),
        });
        self.0.filter(|(_, lasted, _)| *lasted >= DURATION_MIN).map(|(from, _, peak)| (from, peak))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Span = crate::telemetry::TICK;
    const B: IpAddr = IpAddr::V4(core::net::Ipv4Addr::new(192, 0, 2, 2));

    #[test]
    fn a_peer_flood_needs_a_sustained_rate_and_ends_when_the_rate_drops() {
        let mut peer_flood = PeerFlood::default();
        for _ in 0..50 {
            assert_eq!(peer_flood.tick(TICK, Some((B, 5_000))), None);
        }
        assert_eq!(peer_flood.tick(TICK, Some((B, 4_000))), Some((B, 5_000)));
        assert_eq!(peer_flood.tick(TICK, Some((B, 999))), None);
        assert_eq!(peer_flood.tick(TICK, Some((B, 5_000))), None);
    }

    #[test]
    fn a_busy_peer_is_not_a_flood() {
        let mut peer_flood = PeerFlood::default();
        assert!((0..1_000).all(|_| peer_flood.tick(TICK, Some((B, 900))).is_none()));
    }
}
