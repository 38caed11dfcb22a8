//! Sets of source addresses.
//!
//! Nobody can try all addresses. But a firewall or sshd treats two of them alike unless its rules name something between them. So the
//! addresses that a text [`mentions`] cut the whole space into a few [`classes`], and one sample speaks for each class.

use crate::site::guard::Prefix;
use alloc::{collections::BTreeSet, vec::Vec};
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use serde::{Deserialize, Serialize};

/// The addresses of the internet under IPv6: 2000::/3.
const GLOBAL_IPV6: [u128; 2] = [1 << 125, (1 << 126) - 1];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Family {
    Ipv4,
    Ipv6,
}

/// Both ends belong to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Range {
    pub first: IpAddr,
    pub last: IpAddr,
}

/// Its ranges are in order, and none touches another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Range>")]
pub struct Sources(Vec<Range>);

impl Family {
    pub const BOTH: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    #[must_use]
    pub const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }

    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Ipv4 => Self::Ipv6,
            Self::Ipv6 => Self::Ipv4,
        }
    }

    #[must_use]
    pub fn everybody(self) -> Range {
        Range { first: self.address(0), last: self.address(u128::MAX) }
    }

    /// A number that is too large gives the last address.
    fn address(self, number: u128) -> IpAddr {
        match self {
            Self::Ipv4 => Ipv4Addr::from_bits(u32::try_from(number).unwrap_or(u32::MAX)).into(),
            Self::Ipv6 => Ipv6Addr::from_bits(number).into(),
        }
    }
}

impl Range {
    #[must_use]
    pub const fn host(address: IpAddr) -> Self {
        Self { first: address, last: address }
    }

    /// The network of this length around `address`.
    #[must_use]
    pub fn network(address: IpAddr, bits: u8) -> Self {
        let family = Family::of(address);
        let host_mask = number(family.everybody().last).checked_shr(bits.into()).unwrap_or(0);
        let first = number(address) & !host_mask;
        Self { first: family.address(first), last: family.address(first | host_mask) }
    }

    /// Reads `192.0.2.1`, `192.0.2.0/24`, `192.0.2.0/255.255.255.0`, `192.0.2.*` and `192.0.2.1-192.0.2.9`, and the same for IPv6.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if let Some((first, last)) = text.split_once('-') {
            return Some(Self { first: first.parse().ok()?, last: last.parse().ok()? })
                .filter(Self::is_valid);
        }
        if let Some((address, length)) = text.split_once('/') {
            let of_mask = || u8::try_from(length.parse::<Ipv4Addr>().ok()?.to_bits().leading_ones()).ok();
            return Some(Self::network(address.parse().ok()?, length.parse().ok().or_else(of_mask)?));
        }
        if text.ends_with(".*") {
            return Self::parse_wildcard(text.trim_end_matches(".*"));
        }
        text.parse().ok().map(Self::host)
    }

    #[must_use]
    pub const fn family(self) -> Family {
        Family::of(self.first)
    }

    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// The ends of a network are often special, so the middle is the better sample.
    #[must_use]
    pub fn middle(self) -> IpAddr {
        self.family().address(number(self.first).midpoint(number(self.last)))
    }

    /// The fewest networks that make it up.
    #[must_use]
    pub fn prefixes(self) -> Vec<Prefix> {
        let mut prefixes = Vec::new();
        let mut next = Some(self.first);
        while let Some(address) = next.filter(|address| *address <= self.last) {
            let width = Prefix::host(address).bits;
            let fits = |bits: &u8| {
                let network = Self::network(address, *bits);
                network.first == address && network.last <= self.last
            };
            let bits = (0..width).find(fits).unwrap_or(width);
            prefixes.push(Prefix { address, bits });
            next = after(Self::network(address, bits).last);
        }
        prefixes
    }

    fn parse_wildcard(start: &str) -> Option<Self> {
        let known: Vec<u8> = start.split('.').map(|octet| octet.parse().ok()).collect::<Option<_>>()?;
        let mut octets = [0; 4];
        octets.get_mut(..known.len())?.copy_from_slice(&known);
        Some(Self::network(octets.into(), u8::try_from(8 * known.len()).ok()?))
    }

    fn is_valid(&self) -> bool {
        Family::of(self.first) == Family::of(self.last) && self.first <= self.last
    }
}

/// As nftables reads it.
impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last } = self;
        if first == last { write!(f, "{first}") } else { write!(f, "{first}-{last}") }
    }
}

impl Sources {
    #[must_use]
    pub fn everybody() -> Self {
        Self(Family::BOTH.map(Family::everybody).into())
    }

    #[must_use]
    pub fn ranges(&self) -> &[Range] {
        &self.0
    }

    pub fn of_family(&self, family: Family) -> impl Iterator<Item = Range> {
        self.0.iter().copied().filter(move |range| range.family() == family)
    }

    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(address))
    }

    #[must_use]
    pub const fn is_nobody(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn is_everybody(&self) -> bool {
        *self == Self::everybody()
    }

    /// Whether it has most of the internet. A list of bans leaves a port public, and a list of friends does not.
    #[must_use]
    pub fn is_public_in(&self, family: Family) -> bool {
        let [lowest, highest] = match family {
            Family::Ipv4 => [0, u32::MAX.into()],
            Family::Ipv6 => GLOBAL_IPV6,
        };
        let size = |range: Range| {
            let (first, last) = (number(range.first).max(lowest), number(range.last).min(highest));
            (last + 1).saturating_sub(first)
        };
        self.of_family(family).map(size).sum::<u128>() > (highest - lowest) / 2
    }

    pub fn remove_family(&mut self, family: Family) {
        self.0.retain(|range| range.family() != family);
    }
}

/// Invalid ranges are left out: they may come from a peer.
impl From<Vec<Range>> for Sources {
    fn from(mut ranges: Vec<Range>) -> Self {
        ranges.retain(Range::is_valid);
        ranges.sort();
        let mut merged: Vec<Range> = Vec::new();
        for range in ranges {
            match merged.last_mut() {
                Some(previous) if range.first <= after(previous.last).unwrap_or(previous.last) => {
                    previous.last = previous.last.max(range.last);
                }
                Some(_) | None => merged.push(range),
            }
        }
        Self(merged)
    }
}

impl FromIterator<Range> for Sources {
    fn from_iter<I: IntoIterator<Item = Range>>(ranges: I) -> Self {
        Vec::from_iter(ranges).into()
    }
}

/// Every address, network and range in a text, whatever its syntax. One too many only costs a sample.
pub fn mentions(text: &str) -> impl Iterator<Item = Range> {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !".:/-*".contains(c);
    text.split(is_separator).filter_map(Range::parse)
}

/// Cuts both families so that each class lies wholly within or wholly outside each of `mentioned`. The classes are in order.
pub fn classes(mentioned: impl IntoIterator<Item = Range>) -> Vec<Range> {
    let mut starts = BTreeSet::from(Family::BOTH.map(|family| family.everybody().first));
    for range in mentioned {
        starts.insert(range.first);
        starts.extend(after(range.last));
    }
    let mut classes: Vec<Range> = Vec::new();
    for first in starts {
        let family = Family::of(first);
        if let Some(previous) = classes.last_mut().filter(|previous| previous.family() == family) {
            previous.last = family.address(number(first) - 1);
        }
        classes.push(Range { first, last: family.everybody().last });
    }
    classes
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// `None` for the last address of a family.
fn after(address: IpAddr) -> Option<IpAddr> {
    let family = Family::of(address);
    (address != family.everybody().last).then(|| family.address(number(address) + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::{String, ToString};

    fn shown<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
        Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(" ")
    }

    #[test]
    fn addresses_are_found_in_the_syntax_of_every_tool() {
        let text = "-s 10.0.0.0/8 { 192.0.2.1,192.0.2.5-192.0.2.6 } ann@198.51.*.* !fd00::/127 1.0.0.0/255.255.255.254 dport 80-90 10/second";
        assert_eq!(
            shown(mentions(text)),
            "10.0.0.0-10.255.255.255 192.0.2.1 192.0.2.5-192.0.2.6 198.51.0.0-198.51.255.255 fd00::-fd00::1 1.0.0.0-1.0.0.1"
        );
    }

    #[test]
    fn the_classes_cover_everything_once_and_respect_each_mention() {
        let classes = classes(mentions("10.0.0.0/8 10.0.0.7 255.255.255.255 ::/0"));
        assert_eq!(
            shown(&classes[..6]),
            "0.0.0.0-9.255.255.255 10.0.0.0-10.0.0.6 10.0.0.7 10.0.0.8-10.255.255.255 11.0.0.0-255.255.255.254 255.255.255.255"
        );
        assert!(Sources::from(classes).is_everybody());
    }

    #[test]
    fn a_range_becomes_the_fewest_networks() {
        let prefixes = |text| shown(Range::parse(text).unwrap().prefixes());
        assert_eq!(prefixes("10.0.0.1-10.0.0.8"), "10.0.0.1 10.0.0.2/31 10.0.0.4/30 10.0.0.8");
        assert_eq!(prefixes("::/0"), "::/0");
    }

    #[test]
    fn bans_leave_a_port_public_and_a_list_of_friends_does_not() {
        let is_public = |text, family| Sources::from_iter(mentions(text)).is_public_in(family);
        assert!(is_public("0.0.0.0-192.0.2.6 192.0.2.8-255.255.255.255", Family::Ipv4));
        assert!(!is_public("10.0.0.0/8 172.16.0.0/12 ::/0", Family::Ipv4));
        assert!(is_public("::/0", Family::Ipv6));
        assert!(!is_public("8000::/1 2001:db8::/32", Family::Ipv6));
    }
}
