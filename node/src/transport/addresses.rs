//! A peer's addresses: those configured or in the roster, and those observed.
//!
//! **Invariant.** The lists are bounded and are only hints: a peer is identified by its key.

use std::net::{IpAddr, SocketAddr};
use stead_proto::limits::ADDRESSES_MAX;

const SEEN_MAX: usize = 4;

/// The addresses of one peer.
#[derive(Debug, Default)]
pub(super) struct KnownAddresses {
    candidates: Vec<SocketAddr>,
    /// The addresses at which connections began and ended, latest first. Several are kept because not all
    /// connections migrate with the peer, and the last to end may have the old address.
    seen: Vec<SocketAddr>,
}

impl KnownAddresses {
    /// Replaces the configured addresses, keeping at most [`ADDRESSES_MAX`].
    pub(super) fn set_candidates(&mut self, addresses: &[SocketAddr]) {
        self.candidates = addresses.iter().copied().map(canonical).take(ADDRESSES_MAX).collect();
    }

    /// Records an address at which a connection began or ended.
    pub(super) fn see(&mut self, address: SocketAddr) {
        let address = canonical(address);
        self.seen.retain(|other| *other != address);
        self.seen.insert(0, address);
        self.seen.truncate(SEEN_MAX);
    }

    /// The addresses to try: the observed ones, then the configured ones rotated by `turn`.
    pub(super) fn in_order(&self, turn: usize) -> Vec<SocketAddr> {
        let mut rotated = self.candidates.clone();
        let places = turn.checked_rem(rotated.len()).unwrap_or(0);
        rotated.rotate_left(places);
        rotated.retain(|address| !self.seen.contains(address));
        self.seen.iter().copied().chain(rotated).collect()
    }

    pub(super) fn seen(&self) -> impl Iterator<Item = IpAddr> {
        self.seen.iter().map(SocketAddr::ip)
    }

    pub(super) fn contains(&self, ip: IpAddr) -> bool {
        self.candidates.iter().chain(&self.seen).any(|address| address.ip() == ip)
    }
}

/// Converts the IPv4-mapped addresses of a dual-stack socket to IPv4.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(last: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, last], 7832))
    }

    #[test]
    fn a_connection_that_was_left_behind_does_not_hide_where_the_peer_went() {
        let mut peer = KnownAddresses::default();
        peer.set_candidates(&[at(1)]);
        peer.see(at(1));
        // The peer moves from 1 to 2: one of its connections follows it, the other one idles out.
        peer.see(at(2));
        peer.see(at(1));
        assert_eq!(peer.in_order(0), [at(1), at(2)]);
    }

    #[test]
    fn recent_addresses_come_first_and_configured_ones_rotate() {
        let mut peer = KnownAddresses::default();
        peer.set_candidates(&[at(1), at(2), at(3)]);
        for last in 10..20 {
            peer.see(at(last));
        }
        peer.see(at(2));
        assert_eq!(peer.in_order(0), [at(2), at(19), at(18), at(17), at(1), at(3)]);
        assert_eq!(peer.in_order(2), [at(2), at(19), at(18), at(17), at(3), at(1)]);
        assert!(peer.contains(at(3).ip()) && !peer.contains(at(10).ip()));
    }
}
