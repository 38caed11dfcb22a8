//! The BPF map of local and peer addresses, which the gate needs to close ports on the host's own addresses.
//!
//! **Invariant.** An address missing from the map is not gated, so the map is updated every second.

use super::KernelError;
use super::bpffs::{Key, key};
use aya::maps::{HashMap, MapData};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

/// `HOME` and `FRIEND` in `bpf/gate.bpf.c`.
const HOME: u32 = 1;
const FRIEND: u32 = 2;

/// The gate's address map, separate from the gate so that another thread can update it.
pub struct HostAddresses {
    map: HashMap<MapData, Key, u32>,
    /// A copy of the map.
    known: BTreeMap<IpAddr, u32>,
}

impl HostAddresses {
    pub(super) fn adopt(map: HashMap<MapData, Key, u32>) -> Self {
        let known =
            map.iter().flatten().map(|(key, what)| (std::net::Ipv6Addr::from(key).to_canonical(), what));
        Self { known: known.collect(), map }
    }

    /// Replaces the local and peer addresses.
    ///
    /// # Errors
    /// A kernel error; the map may then be partly updated.
    pub fn follow(&mut self, own: &BTreeSet<IpAddr>, friends: &BTreeSet<IpAddr>) -> Result<(), KernelError> {
        let friends = friends.iter().map(|address| (*address, FRIEND));
        let wanted: BTreeMap<IpAddr, u32> =
            friends.chain(own.iter().map(|address| (*address, HOME))).collect();
        let gone: Vec<IpAddr> =
            self.known.keys().filter(|address| !wanted.contains_key(address)).copied().collect();
        for address in gone {
            self.map.remove(&key(address))?;
            self.known.remove(&address);
        }
        for (address, what) in wanted {
            if self.known.get(&address) != Some(&what) {
                self.map.insert(&key(address), &what, 0)?;
                self.known.insert(address, what);
            }
        }
        Ok(())
    }
}

impl fmt::Debug for HostAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Homes").field("known", &self.known).finish_non_exhaustive()
    }
}
