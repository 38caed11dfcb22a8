//! What the gate has to know to guard ports of this host's own addresses: which these are, and who the other servers are.
//!
//! **Invariant.** An address that is not known here is not guarded. So the table is updated every second.

use super::bpffs::{Key, chain, key};
use aya::maps::{HashMap, MapData};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

/// `HOME` and `FRIEND` in `bpf/gate.bpf.c`.
const HOME: u32 = 1;
const FRIEND: u32 = 2;

/// The gate's table of addresses, for a thread of its own.
pub struct Homes {
    map: HashMap<MapData, Key, u32>,
    /// What the table says.
    known: BTreeMap<IpAddr, u32>,
}

impl Homes {
    pub(super) fn adopt(map: HashMap<MapData, Key, u32>) -> Self {
        let known =
            map.iter().flatten().map(|(key, what)| (std::net::Ipv6Addr::from(key).to_canonical(), what));
        Self { known: known.collect(), map }
    }

    /// Makes the table say that these addresses are this host's own, and those the other servers'.
    ///
    /// # Errors
    /// What the kernel said; then it is partly so.
    pub fn follow(&mut self, own: &BTreeSet<IpAddr>, friends: &BTreeSet<IpAddr>) -> Result<(), String> {
        let friends = friends.iter().map(|address| (*address, FRIEND));
        let wanted: BTreeMap<IpAddr, u32> =
            friends.chain(own.iter().map(|address| (*address, HOME))).collect();
        let gone: Vec<IpAddr> =
            self.known.keys().filter(|address| !wanted.contains_key(address)).copied().collect();
        for address in gone {
            self.map.remove(&key(address)).map_err(|error| chain(&error))?;
            self.known.remove(&address);
        }
        for (address, what) in wanted {
            if self.known.get(&address) != Some(&what) {
                self.map.insert(key(address), what, 0).map_err(|error| chain(&error))?;
                self.known.insert(address, what);
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Homes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Homes").field("known", &self.known).finish_non_exhaustive()
    }
}
