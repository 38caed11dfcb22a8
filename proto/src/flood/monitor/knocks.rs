//! SYNs that come from an address of the roster: whether another server of the mesh floods this one.
//!
//! A source can be forged by anybody, so it is a reason to look at that server, never one to condemn it
//! (`isolation/testimony.rs`).
//!
//! **Invariant.** Servers that serve one site together open many connections to one another, all day: only what no site
//! does, for longer than a burst, is told.

use crate::time::Span;
use core::net::IpAddr;

/// From this rate on, in SYNs a second …
const PER_SECOND_MIN: u32 = 1_000;
/// … for so long.
const FOR: Span = Span::from_ms(5_000);

/// Who knocks too often, since when, and the highest rate.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Knocks(Option<(IpAddr, Span, u32)>);

impl Knocks {
    /// Takes the address that sent most in the last second, with its rate; who floods, and the highest rate so far.
    pub(super) fn tick(&mut self, elapsed: Span, most: Option<(IpAddr, u32)>) -> Option<(IpAddr, u32)> {
        let loud = most.filter(|(_, rate)| *rate >= PER_SECOND_MIN);
        self.0 = loud.map(|(from, rate)| match self.0 {
            Some((known, lasted, peak)) if known == from => (from, lasted.plus(elapsed), peak.max(rate)),
            _ => (from, Span::ZERO, rate),
        });
        self.0.filter(|(_, lasted, _)| *lasted >= FOR).map(|(from, _, peak)| (from, peak))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Span = crate::telemetry::TICK;
    const B: IpAddr = IpAddr::V4(core::net::Ipv4Addr::new(192, 0, 2, 2));

    #[test]
    fn only_what_lasts_is_a_flood_and_it_ends_with_the_first_calm_second() {
        let mut knocks = Knocks::default();
        for _ in 0..50 {
            assert_eq!(knocks.tick(TICK, Some((B, 5_000))), None);
        }
        assert_eq!(knocks.tick(TICK, Some((B, 4_000))), Some((B, 5_000)));
        assert_eq!(knocks.tick(TICK, Some((B, 999))), None);
        assert_eq!(knocks.tick(TICK, Some((B, 5_000))), None);
    }

    #[test]
    fn a_busy_neighbour_is_none() {
        let mut knocks = Knocks::default();
        assert!((0..1_000).all(|_| knocks.tick(TICK, Some((B, 900))).is_none()));
    }
}
