//! Maintains the BPF map of local addresses, which the sensor uses to recognise foreign (spoofed) sources.
//!
//! A new local address may send before it is in the map. So the program also counts foreign SYNs per source,
//! and those from an address that turns out to be local are subtracted before they are reported.
//!
//! **Invariant.** An address stays in the map until a minute after it was last seen, so SYNs that it sent
//! while it was local are never reported as foreign.

use crate::vip::rtnl::{Rtnl, RtnlError};
use aya::maps::{HashMap, MapData, MapError};
use netlink_packet_route::{AddressFamily, address::AddressAttribute};
use std::{collections::BTreeMap, net::IpAddr};
use stead_proto::time::{Instant, Span};

/// Addresses that the map holds, as in `bpf/sensor.bpf.c`.
const OWN_MAX: usize = 1_024;
/// How long a removed address still counts as local.
const RETENTION: Span = Span::from_ms(60_000);
/// How often the addresses are read when nothing foreign was sent.
const PERIOD: Span = Span::from_ms(1_000);

/// An address as the program writes it.
pub(super) type Key = [u8; 16];

pub(super) struct LocalAddresses {
    addresses: HashMap<MapData, Key, u8>,
    foreign: HashMap<MapData, Key, u64>,
    /// When each was seen last.
    known: BTreeMap<Key, Instant>,
    read_last: Option<Instant>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LocalAddressError {
    #[error("cannot read the local addresses ({0})")]
    Read(#[from] RtnlError),
    #[error("cannot write the local addresses to the BPF map ({0})")]
    Map(#[from] MapError),
}

impl LocalAddresses {
    pub(super) const fn new(
        addresses: HashMap<MapData, Key, u8>,
        foreign: HashMap<MapData, Key, u64>,
    ) -> Self {
        Self { addresses, foreign, known: BTreeMap::new(), read_last: None }
    }

    /// Updates the map if that is due or `foreign` is not zero. Returns how many of these SYNs had a local
    /// source.
    pub(super) fn refresh(
        &mut self,
        rtnl: &mut Rtnl,
        now: Instant,
        foreign: u64,
    ) -> Result<u64, LocalAddressError> {
        let due = self.read_last.is_none_or(|last| now.since(last) >= PERIOD);
        if !due && foreign == 0 {
            return Ok(0);
        }
        self.read_last = Some(now);
        let mut explained: u64 = 0;
        for address in addresses(rtnl)? {
            let key = key(address);
            if !self.known.contains_key(&key) {
                if self.known.len() >= OWN_MAX {
                    // The map is full, so any of these SYNs may be local.
                    return Ok(foreign);
                }
                self.addresses.insert(&key, &1, 0)?;
                if foreign > 0
                    && let Ok(count) = self.foreign.get(&key, 0)
                {
                    self.foreign.remove(&key)?;
                    explained = explained.saturating_add(count);
                }
            }
            self.known.insert(key, now);
        }
        let gone: Vec<Key> = self
            .known
            .iter()
            .filter(|(_, seen)| now.since(**seen) > RETENTION)
            .map(|(key, _)| *key)
            .collect();
        for key in gone {
            self.addresses.remove(&key)?;
            self.known.remove(&key);
        }
        Ok(explained.min(foreign))
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "netlink's enum is foreign and open-ended")]
fn addresses(rtnl: &mut Rtnl) -> Result<Vec<IpAddr>, RtnlError> {
    let messages = rtnl.addresses(AddressFamily::Unspec)?;
    // On a point-to-point link, `Address` is the remote end and `Local` is ours.
    let attributes = messages.iter().flat_map(|message| &message.attributes);
    Ok(attributes
        .filter_map(|attribute| match attribute {
            AddressAttribute::Local(address) => Some(*address),
            AddressAttribute::Address(address @ IpAddr::V6(_)) => Some(*address),
            _ => None,
        })
        .collect())
}

pub(super) fn key(address: IpAddr) -> Key {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}
