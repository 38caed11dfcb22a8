//! Decides when the gate begins to guard the ports of an endpoint that is added to the site.
//!
//! One server usually serves these ports already. A guard from the first moment would refuse its visitors until it has
//! its first lease. So a server leaves new ports as they are while it may become their first holder.
//!
//! **Invariant.** Only ports that this server did not guard can wait, so no guard is ever lifted. They wait no longer
//! than [`FIRST_LEASE_WITHIN`] after the endpoint's first plan. To the other servers, that is no different from a server
//! that learns of the endpoint late.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_proto::id::NodeId;
use stead_proto::limits::LEASE_MAX;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};

/// The first lease takes one round trip, but a server that lacks its token waits for two leases before it asks. If the
/// lease has not come by now, another server may have got it.
pub(super) const FIRST_LEASE_WITHIN: Span = Span::from_ms(2 * LEASE_MAX.as_ms() + 2_000);

/// Whom an endpoint's plan names first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planned {
    Nobody,
    ThisServer,
}

/// The addresses of the endpoints that no other server is planned to hold.
pub(crate) fn planned(state: &State, me: NodeId) -> BTreeMap<IpAddr, Planned> {
    let mut planned = BTreeMap::new();
    for (name, spec) in &state.site.endpoints {
        match state.plans.get(name).and_then(|plan| plan.seats.first()) {
            None => planned.insert(spec.address, Planned::Nobody),
            Some(first) if first.node == me => planned.insert(spec.address, Planned::ThisServer),
            Some(_) => None,
        };
    }
    planned
}

#[derive(Debug, Default)]
pub(super) struct NewPorts {
    /// The ports of each gated address, as of the last state.
    known: BTreeMap<IpAddr, Vec<u16>>,
    /// The addresses whose ports are not guarded yet, and until when at the latest.
    waiting: BTreeMap<IpAddr, Instant>,
}

impl NewPorts {
    /// `watched` are the addresses that the gate has already, perhaps from an earlier agent.
    pub(super) fn follow(
        &mut self,
        wanted: &BTreeMap<IpAddr, Vec<u16>>,
        planned: &BTreeMap<IpAddr, Planned>,
        watched: &[IpAddr],
        now: Instant,
    ) {
        let guarded = self.known.iter().filter(|(address, _)| !self.waits(**address));
        let guarded: BTreeSet<u16> = guarded.flat_map(|(_, ports)| ports).copied().collect();
        let before = std::mem::take(&mut self.waiting);
        for (address, ports) in wanted {
            if ports.is_empty() || ports.iter().any(|port| guarded.contains(port)) {
                continue;
            }
            let is_new = !watched.contains(address);
            let Some(until) = before.get(address).copied().or(is_new.then_some(Instant::NEVER)) else {
                continue;
            };
            match planned.get(address) {
                Some(Planned::Nobody) => self.waiting.insert(*address, until),
                Some(Planned::ThisServer) => {
                    self.waiting.insert(*address, until.min(now.after(FIRST_LEASE_WITHIN)))
                }
                None => None,
            };
        }
        self.known.clone_from(wanted);
    }

    pub(super) fn waits(&self, address: IpAddr) -> bool {
        self.waiting.contains_key(&address)
    }

    /// Ends the wait, because this server has the lease. Returns whether there was one.
    pub(super) fn end(&mut self, address: IpAddr) -> bool {
        self.waiting.remove(&address).is_some()
    }

    /// Ends the waits that have lasted too long. Returns the ports to guard now.
    pub(super) fn overdue(&mut self, now: Instant) -> Vec<(IpAddr, Vec<u16>)> {
        let overdue = self.waiting.extract_if(.., |_, until| *until <= now);
        overdue.filter_map(|(address, _)| Some((address, self.known.get(&address)?.clone()))).collect()
    }
}
