//! Inbound SYNs per roster address, as counted by the BPF program.
//!
//! **Invariant.** Only registered addresses are counted, so a flood from elsewhere uses no memory.

use super::local_addresses::{Key, key};
use aya::maps::{HashMap, MapData, MapError};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use stead_proto::time::{Instant, Span};

pub(super) struct PeerSynCounter {
    counts: HashMap<MapData, Key, u64>,
    last: BTreeMap<IpAddr, u64>,
    read_last: Instant,
}

impl PeerSynCounter {
    pub(super) const fn new(counts: HashMap<MapData, Key, u64>, now: Instant) -> Self {
        Self { counts, last: BTreeMap::new(), read_last: now }
    }

    /// Replaces the set of counted addresses.
    pub(super) fn follow(&mut self, addresses: &BTreeSet<IpAddr>) -> Result<(), MapError> {
        let gone: Vec<IpAddr> =
            self.last.keys().filter(|address| !addresses.contains(address)).copied().collect();
        for address in gone {
            self.counts.remove(&key(address))?;
            self.last.remove(&address);
        }
        for address in addresses {
            if !self.last.contains_key(address) {
                self.counts.insert(&key(*address), &0, 0)?;
                self.last.insert(*address, 0);
            }
        }
        Ok(())
    }

    /// The address that sent the most SYNs since the last call, and its rate per second.
    pub(super) fn busiest(&mut self, now: Instant) -> Result<Option<(IpAddr, u32)>, MapError> {
        let elapsed_ms = now.since(self.read_last).max(Span::from_ms(1)).as_ms();
        self.read_last = now;
        let mut busiest = None;
        for (address, last) in &mut self.last {
            let count = self.counts.get(&key(*address), 0)?;
            let rate = count.wrapping_sub(*last).saturating_mul(1_000) / elapsed_ms;
            *last = count;
            busiest = busiest.max(Some((u32::try_from(rate).unwrap_or(u32::MAX), *address)));
        }
        Ok(busiest.filter(|(rate, _)| *rate > 0).map(|(rate, address)| (address, rate)))
    }
}
