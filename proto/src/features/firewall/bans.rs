//! Bans for guessing SSH passwords. Each node adds up the failed logins in all reports, so an attacker of one server
//! is banned by all, and one that spreads its guesses gains nothing.
//!
//! **Invariant.** A ban closes only the SSH port, and ends by itself. One report is enough, so a hostile node can
//! cause a ban, but not of an address that is [`exempt`].

use crate::limits::BANS_MAX;
use crate::site::guard::Prefix;
use crate::site::{Ports, Site};
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};
use core::net::IpAddr;

/// How long a failed login counts.
pub const COUNTED_FOR: Span = Span::from_ms(600_000);
/// This many on all servers together cause a ban.
const FAILURES_MAX: u32 = 10;
const BANNED_FOR: Span = Span::from_ms(3_600_000);

/// The banned sources, each with the end of its ban.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bans(pub BTreeMap<Prefix, Instant>);

/// The source that a login counts for. One IPv6 host usually has a whole /64.
#[must_use]
pub fn source(address: IpAddr) -> Prefix {
    let address = address.to_canonical();
    Prefix::around(address, if address.is_ipv4() { 32 } else { 64 })
}

/// What is never banned: the networks that the site names for SSH or as friends, and the `known` addresses.
pub fn exempt(site: &Site, known: impl IntoIterator<Item = IpAddr>) -> Vec<Prefix> {
    let for_ssh = site.firewall.iter().flat_map(|firewall| firewall.sources(Ports::tcp(site.ssh_port())));
    let known = known.into_iter().map(|address| Prefix::host(address.to_canonical()));
    for_ssh.flatten().chain(site.guard.friends.iter().copied()).chain(known).collect()
}

impl Bans {
    /// Takes the counts of all nodes. Returns whether a ban is new.
    pub(crate) fn update(&mut self, now: Instant, counts: impl Iterator<Item = (Prefix, u16)>) -> bool {
        let mut totals: BTreeMap<Prefix, u32> = BTreeMap::new();
        for (from, count) in counts.filter(|(from, _)| *from == source(from.address)) {
            *totals.entry(from).or_default() += u32::from(count);
        }
        totals.retain(|from, total| *total >= FAILURES_MAX && self.0.get(from).is_none_or(|end| *end <= now));
        if totals.is_empty() {
            return false;
        }
        self.0.retain(|_, end| *end > now);
        let before = self.0.len();
        let new = totals.into_keys().take(BANS_MAX.saturating_sub(before));
        self.0.extend(new.map(|from| (from, now.after(BANNED_FOR))));
        self.0.len() > before
    }

    /// The bans that are in force.
    #[must_use]
    pub fn without(&self, now: Instant, exempt: &[Prefix]) -> Self {
        let mut bans = self.clone();
        bans.0.retain(|from, end| *end > now && !exempt.iter().any(|network| network.overlaps(*from)));
        bans
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str) -> Prefix {
        source(address.parse().unwrap())
    }

    #[test]
    fn failures_on_all_servers_add_up_and_a_ban_ends() {
        let (mut bans, now) = (Bans::default(), Instant::ZERO);
        let counts = [(from("2001:db8::1"), 5), (from("192.0.2.1"), 9), (from("2001:db8::2"), 5)];
        assert!(bans.update(now, counts.into_iter()));
        assert!(!bans.update(now, counts.into_iter()));
        assert_eq!(Vec::from_iter(bans.without(now, &[]).0.into_keys()), [from("2001:db8::")]);
        assert_eq!(bans.without(now.after(BANNED_FOR), &[]), Bans::default());
    }

    #[test]
    fn a_hostile_report_bans_neither_a_whole_network_nor_a_known_address() {
        let (mut bans, now) = (Bans::default(), Instant::ZERO);
        let half = Prefix::around("0.0.0.0".parse().unwrap(), 1);
        bans.update(now, [(half, u16::MAX), (from("2001:db8::1"), u16::MAX)].into_iter());
        let exempt = exempt(&Site::default(), ["2001:db8::7".parse().unwrap()]);
        assert_eq!(bans.without(now, &exempt), Bans::default());
    }
}
