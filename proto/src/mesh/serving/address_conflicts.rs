//! Detects, from probe results, whether another host uses an endpoint's address.
//!
//! **Invariant.** An address that a host answers for is not claimed, unless that host is known to be the
//! holder. A first answer is not yet a conflict: after a start, the holder may answer before its report
//! arrives.

use crate::id::Name;
use crate::limits::PATIENCE;
use crate::liveness::Row;
use crate::mesh::Mesh;
use crate::report::NodeFault;
use crate::state::State;
use crate::time::Instant;
use alloc::{collections::BTreeMap, format, string::String};
use core::net::IpAddr;

/// The probe result for each endpoint's address.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    found: BTreeMap<Name, Found>,
    /// The log index at which each endpoint got its current address.
    readdressed: BTreeMap<Name, u64>,
}

#[derive(Debug)]
struct Found {
    address: IpAddr,
    by: Answered,
}

#[derive(Debug, PartialEq, Eq)]
enum Answered {
    /// No host answered, or only the holder.
    Nobody,
    /// A host has answered since this time, and may turn out to be the holder.
    Unconfirmed(Instant),
    /// This MAC address has answered for so long that a holder's report would have arrived.
    UnknownHost(String),
}

impl Probes {
    /// Whether the probe found no host outside the mesh.
    pub(crate) fn found_free(&self, endpoint: &Name, address: IpAddr) -> bool {
        self.found.get(endpoint).is_some_and(|found| found.address == address && found.by == Answered::Nobody)
    }

    /// The error message for a conflict.
    pub(crate) fn trouble(&self, endpoint: &Name) -> Option<String> {
        match &self.found.get(endpoint)?.by {
            Answered::Nobody | Answered::Unconfirmed(_) => None,
            Answered::UnknownHost(mac) => Some(format!(
                "another host ({mac}) already uses this address: remove it from that host, or choose \
                 another address"
            )),
        }
    }

    pub(crate) fn follow(&mut self, before: &State, state: &State) {
        for (name, spec) in &state.site.endpoints {
            if before.site.endpoints.get(name).is_none_or(|before| before.address != spec.address) {
                self.readdressed.insert(name.clone(), state.applied);
            }
        }
        self.readdressed.retain(|name, _| state.site.endpoints.contains_key(name));
        self.found.retain(|name, _| state.site.endpoints.contains_key(name));
    }

    pub(crate) fn any_taken(&self) -> bool {
        self.found.values().any(|found| matches!(found.by, Answered::UnknownHost(_)))
    }

    fn note(&mut self, now: Instant, endpoint: Name, address: IpAddr, mac: Option<String>) {
        let before = self.found.get(&endpoint).filter(|found| found.address == address);
        let by = match (mac, before.map(|found| &found.by)) {
            (None, _) => Answered::Nobody,
            (Some(mac), Some(Answered::UnknownHost(_))) => Answered::UnknownHost(mac),
            (Some(mac), Some(Answered::Unconfirmed(since))) if now.since(*since) >= PATIENCE => {
                Answered::UnknownHost(mac)
            }
            (Some(_), Some(Answered::Unconfirmed(since))) => Answered::Unconfirmed(*since),
            (Some(_), Some(Answered::Nobody) | None) => Answered::Unconfirmed(now),
        };
        self.found.insert(endpoint, Found { address, by });
    }
}

impl Mesh {
    pub(crate) fn take_probe(&mut self, now: Instant, endpoint: &Name, address: IpAddr, mac: Option<String>) {
        let unknown_host = mac.filter(|_| !self.is_ours(now, endpoint, address));
        self.probes.note(now, endpoint.clone(), address, unknown_host);
        self.set_fault(NodeFault::AddressTaken, self.probes.any_taken());
    }

    /// Clears conflicts once a report shows that the holder answered.
    pub(crate) fn judge_probes(&mut self, now: Instant) {
        let doubtful = self.probes.found.iter().filter(|(_, found)| found.by != Answered::Nobody);
        let ours = doubtful.filter(|(name, found)| self.is_ours(now, name, found.address));
        let ours: BTreeMap<Name, IpAddr> = ours.map(|(name, found)| (name.clone(), found.address)).collect();
        for (name, address) in ours {
            self.take_probe(now, &name, address, None);
        }
    }

    /// Whether this node, or a peer with a fresh report, serves the endpoint at this address.
    fn is_ours(&self, now: Instant, endpoint: &Name, address: IpAddr) -> bool {
        let since = self.probes.readdressed.get(endpoint).copied().unwrap_or_default();
        let held = |row: &Row| {
            now.since(row.received) < PATIENCE
                && row.report.log.applied >= since
                && row.report.holds(endpoint)
        };
        // Reports name no address, and a probe result may arrive before the site that introduces its address.
        let is_current = self.state.site.endpoints.get(endpoint).is_some_and(|spec| spec.address == address);
        self.serving().get(endpoint).is_some_and(|serving| serving.spec.address == address)
            || (is_current && self.peer_table.rows().values().any(held))
    }
}
