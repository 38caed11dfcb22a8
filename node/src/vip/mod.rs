//! The `vip` driver: adds an endpoint's address to a local interface and removes it.
//!
//! - [`announce`]: announces the address to the local network.
//! - [`probe`]: detects an address conflict before the first claim.
//! - [`watch`]: reports changes to addresses and interfaces.
//!
//! Every operation is idempotent and one round trip to the kernel on a connection that stays open.
//!
//! **Invariant.** Our addresses always have a finite lifetime (the lease gate's last fallback level), are
//! used as a source only by sockets bound to them, and carry [`ORIGIN`] so that a later run recognises them.
//!
//! Deliberately absent: the decision to hold an address, and the gate, which must watch an address before it
//! is claimed here.
#![expect(clippy::wildcard_enum_match_arm, reason = "netlink's enums are foreign and open-ended")]

pub mod announce;
mod frame;
mod packet;
pub mod probe;
pub mod rtnl;
pub mod watch;

use netlink_packet_route::{
    AddressFamily,
    address::{
        AddressAttribute, AddressCacheInfo, AddressFlags, AddressHeaderFlags, AddressMessage,
        AddressProtocol, AddressScope,
    },
};
use rtnl::{Rtnl, RtnlError, family};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use stead_proto::time::{Instant, Span};

/// The `IFA_PROTO` that marks our addresses (Linux 5.18; shown by `ip -d address`).
pub const ORIGIN: u8 = 93;

/// The kernel may expire an address this much too early.
const EARLY: Span = Span::from_ms(50);

/// Whether an address is on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Absent,
    /// Added by stead.
    Ours {
        ifindex: u32,
    },
    /// Added by another program, or of unknown origin (before Linux 5.18).
    Foreign {
        ifindex: u32,
    },
}

/// The driver: a netlink connection and what was claimed through it.
#[derive(Debug)]
pub struct Vip {
    rtnl: Rtnl,
    claimed: BTreeMap<IpAddr, Claim>,
}

#[derive(Debug, Clone, Copy)]
struct Claim {
    ifindex: u32,
    /// The expiry that the kernel was last given.
    expires: Instant,
}

impl Vip {
    /// Opens the connection, in this thread's network namespace.
    pub fn open() -> Result<Self, RtnlError> {
        Ok(Self { rtnl: Rtnl::open()?, claimed: BTreeMap::new() })
    }

    /// Adds `address` (as a /32 or /128) until `valid_until`, rounded up to a second, or updates its
    /// lifetime. `now` is [`crate::base::clock::now`].
    pub fn claim(
        &mut self,
        address: IpAddr,
        ifindex: u32,
        now: Instant,
        valid_until: Instant,
    ) -> Result<(), RtnlError> {
        let valid_s = lifetime_s(now, valid_until);
        self.rtnl.put_address(message(address, ifindex, valid_s))?;
        let expires = now.after(Span::from_ms(1_000).times(valid_s.into()));
        self.claimed.insert(address, Claim { ifindex, expires });
        Ok(())
    }

    /// Extends the lifetime of a claimed address; call it after each lease renewal. Updates the kernel only
    /// if the current lifetime does not cover `valid_until`, and returns whether it did. An update also
    /// restores a deleted address. Unclaimed addresses are ignored.
    ///
    /// # Errors
    /// As for [`Vip::claim`].
    pub fn extend(&mut self, address: IpAddr, now: Instant, valid_until: Instant) -> Result<bool, RtnlError> {
        let Some(claim) = self.claimed.get(&address).copied() else { return Ok(false) };
        if claim.expires >= valid_until.after(EARLY) {
            return Ok(false);
        }
        self.claim(address, claim.ifindex, now, valid_until).map(|()| true)
    }

    /// Removes `address` from whichever interface has it, if any.
    ///
    /// # Errors
    /// [`RtnlError`]; the address may still be there until its lifetime ends.
    pub fn release(&mut self, address: IpAddr) -> Result<(), RtnlError> {
        if let Some(claim) = self.claimed.get(&address).copied() {
            self.rtnl.remove_address(address, claim.ifindex)?;
            self.claimed.remove(&address);
            return Ok(());
        }
        match self.presence(address)? {
            Presence::Absent => Ok(()),
            Presence::Ours { ifindex } | Presence::Foreign { ifindex } => {
                self.rtnl.remove_address(address, ifindex).map(drop)
            }
        }
    }

    /// Looks `address` up on all interfaces.
    pub fn presence(&mut self, address: IpAddr) -> Result<Presence, RtnlError> {
        let messages = self.rtnl.addresses(family(address))?;
        let found = messages.iter().find(|message| address_of(message) == Some(address));
        Ok(found.map_or(Presence::Absent, |message| {
            let ifindex = message.header.index;
            if is_ours(message) { Presence::Ours { ifindex } } else { Presence::Foreign { ifindex } }
        }))
    }

    /// Addresses with our mark that this driver did not claim: what an earlier run left behind.
    pub fn leftovers(&mut self) -> Result<Vec<(IpAddr, u32)>, RtnlError> {
        let messages = self.rtnl.addresses(AddressFamily::Unspec)?;
        let marked = messages.iter().filter(|message| is_ours(message));
        let placed = marked.filter_map(|message| Some((address_of(message)?, message.header.index)));
        Ok(placed.filter(|(address, _)| !self.claimed.contains_key(address)).collect())
    }
}

/// Whole seconds that cover the time until `valid_until`; zero would be refused, so at least one.
fn lifetime_s(now: Instant, valid_until: Instant) -> u32 {
    let left_ms = valid_until.since(now).plus(EARLY).as_ms();
    // One below the kernel's "for ever".
    u32::try_from(left_ms.div_ceil(1_000)).unwrap_or(u32::MAX - 1).clamp(1, u32::MAX - 1)
}

fn message(address: IpAddr, ifindex: u32, valid_s: u32) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address);
    message.header.index = ifindex;
    let mut lifetime = AddressCacheInfo::default();
    lifetime.ifa_preferred = 0;
    lifetime.ifa_valid = valid_s;
    message.attributes = vec![
        AddressAttribute::Local(address),
        AddressAttribute::Address(address),
        AddressAttribute::CacheInfo(lifetime),
        AddressAttribute::Protocol(AddressProtocol::Other(ORIGIN)),
    ];
    match address {
        IpAddr::V4(_) => {
            message.header.prefix_len = 32;
            // IPv4 ignores preferred lifetimes when it chooses a source; it does respect the scope.
            message.header.scope = AddressScope::Host;
        }
        IpAddr::V6(_) => {
            message.header.prefix_len = 128;
            message.header.flags = AddressHeaderFlags::NoDad;
            let flags = AddressFlags::NoDad | AddressFlags::NoPrefixRoute;
            message.attributes.push(AddressAttribute::Flags(flags));
        }
    }
    message
}

/// This host's addresses, except endpoint, loopback and link-local addresses.
pub(crate) fn own_addresses() -> Result<BTreeSet<IpAddr>, RtnlError> {
    let messages = Rtnl::open()?.addresses(AddressFamily::Unspec)?;
    let own = messages.iter().filter(|message| !is_ours(message)).filter_map(address_of);
    let is_outside = |address: &IpAddr| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    };
    Ok(own.filter(is_outside).collect())
}

/// This host's addresses on Docker's networks, at which no visitor arrives.
pub(crate) fn docker_addresses() -> Result<BTreeSet<IpAddr>, RtnlError> {
    let mut rtnl = Rtnl::open()?;
    let bridges = rtnl.links()?.into_iter().filter(|link| is_docker_bridge(&link.name));
    let bridges = BTreeSet::from_iter(bridges.map(|link| link.ifindex));
    let messages = rtnl.addresses(AddressFamily::Unspec)?;
    Ok(messages
        .iter()
        .filter(|message| bridges.contains(&message.header.index))
        .filter_map(address_of)
        .collect())
}

fn is_docker_bridge(name: &str) -> bool {
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name == "docker0" || name.strip_prefix("br-").is_some_and(is_id)
}

fn address_of(message: &AddressMessage) -> Option<IpAddr> {
    let local = message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        _ => None,
    });
    local.or_else(|| {
        message.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Address(address) => Some(*address),
            _ => None,
        })
    })
}

fn is_ours(message: &AddressMessage) -> bool {
    message.attributes.contains(&AddressAttribute::Protocol(AddressProtocol::Other(ORIGIN)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uplink_that_is_a_bridge_is_not_taken_for_one_of_docker() {
        assert!(["docker0", "br-3f2a9c01b7de"].into_iter().all(is_docker_bridge));
        assert!(!["br0", "br-ext", "br-uplink-eth0x", "eth0"].into_iter().any(is_docker_bridge));
    }

    #[test]
    fn a_lifetime_covers_the_lease_and_is_neither_zero_nor_for_ever() {
        let now = Instant::from_ns(5_000_000_000);
        let in_ms = |ms| now.after(Span::from_ms(ms));
        assert_eq!(lifetime_s(now, Instant::ZERO), 1);
        assert_eq!(lifetime_s(now, in_ms(900)), 1);
        assert_eq!(lifetime_s(now, in_ms(990)), 2);
        assert_eq!(lifetime_s(now, in_ms(2_500)), 3);
        assert_eq!(lifetime_s(now, Instant::NEVER), u32::MAX - 1);
    }
}
