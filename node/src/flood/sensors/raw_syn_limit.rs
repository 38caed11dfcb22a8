//! Configures the BPF program's limit on raw-socket SYNs, which drops them before user space sees a flood.
//!
//! No web application sends SYNs from raw or packet sockets, so the limit always applies to them, regardless
//! of the dead-man timer. Allowed destinations are exempt: the SYN limit enforces their rates.
//!
//! Deliberately absent: SYNs from TCP sockets, which `syn_limit` handles.

use aya::maps::{
    Array, MapData, MapError,
    lpm_trie::{Key, LpmTrie},
};
use std::net::IpAddr;
use stead_proto::guard::{GuardPolicy, Prefix, Rate};

const NANOSECONDS: u64 = 1_000_000_000;
/// The prefix length of IPv4-mapped IPv6 addresses (RFC 4291, 2.5.5.2).
const MAPPED_BITS: u32 = 96;

/// The limit on SYNs from raw and packet sockets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawSynLimit {
    pub rate: Rate,
    /// Exempt destinations.
    pub spared: Vec<Prefix>,
}

impl From<&GuardPolicy> for RawSynLimit {
    fn from(policy: &GuardPolicy) -> Self {
        let spared = policy.allowed.iter().map(|entry| entry.to).collect();
        Self { rate: policy.limit, spared }
    }
}

/// The BPF maps that hold the limit.
pub(super) struct RawSynLimiter {
    limit: Array<MapData, [u64; 2]>,
    spared: LpmTrie<MapData, [u8; 16], u8>,
    written: Option<RawSynLimit>,
}

impl RawSynLimiter {
    pub(super) const fn new(limit: Array<MapData, [u64; 2]>, spared: LpmTrie<MapData, [u8; 16], u8>) -> Self {
        Self { limit, spared, written: None }
    }

    /// Writes the exemptions before the limit, so that no exempt SYN is dropped in between.
    pub(super) fn write(&mut self, wanted: &RawSynLimit) -> Result<(), MapError> {
        let written: Result<Vec<_>, _> = self.spared.keys().collect();
        let written = written?;
        for gone in written.iter().filter(|found| !is_exempt(wanted, found)) {
            match self.spared.remove(gone) {
                Ok(()) | Err(MapError::KeyNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        for key in wanted.spared.iter().map(|prefix| key(*prefix)) {
            // Older kernels refuse to overwrite an entry of a full trie.
            if written.iter().all(|known| !is_same(known, &key)) {
                self.spared.insert(&key, &0, 0)?;
            }
        }
        self.limit.set(0, &interval_and_slack(wanted.rate), 0)?;
        self.written = Some(wanted.clone());
        Ok(())
    }

    /// Whether the kernel still has the written limit, with no added exemption.
    pub(super) fn is_intact(&self) -> bool {
        let Some(written) = &self.written else { return true };
        let found: Result<Vec<_>, _> = self.spared.keys().collect();
        self.limit.get(&0, 0).is_ok_and(|limit| limit == interval_and_slack(written.rate))
            && found.is_ok_and(|found| found.iter().all(|found| is_exempt(written, found)))
    }
}

fn is_exempt(limit: &RawSynLimit, found: &Key<[u8; 16]>) -> bool {
    limit.spared.iter().any(|prefix| is_same(&key(*prefix), found))
}

fn is_same(one: &Key<[u8; 16]>, other: &Key<[u8; 16]>) -> bool {
    (one.prefix_len(), one.data()) == (other.prefix_len(), other.data())
}

/// The program's `struct limit`: nanoseconds per SYN, and nanoseconds per burst.
fn interval_and_slack(rate: Rate) -> [u64; 2] {
    let interval = NANOSECONDS / u64::from(rate.per_second.max(1));
    [interval, interval.saturating_mul(rate.burst.into())]
}

fn key(prefix: Prefix) -> Key<[u8; 16]> {
    match prefix.address {
        IpAddr::V4(address) => {
            Key::new(MAPPED_BITS + u32::from(prefix.bits), address.to_ipv6_mapped().octets())
        }
        IpAddr::V6(address) => Key::new(prefix.bits.into(), address.octets()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_fits_into_its_slack_and_not_one_more() {
        let [interval, slack] = interval_and_slack(Rate { per_second: 10, burst: 20 });
        assert_eq!((interval, slack), (100_000_000, 2_000_000_000));
    }

    #[test]
    fn an_ipv4_prefix_lies_where_the_program_looks_for_it() {
        let key = key(Prefix { address: "192.0.2.0".parse().unwrap(), bits: 24 });
        assert_eq!(key.prefix_len(), 120);
        assert_eq!(key.data()[10..14], [255, 255, 192, 0]);
    }
}
