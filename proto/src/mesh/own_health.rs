//! The health of this node: its services, its gate, its faults and its traffic.

use crate::flood::monitor::TrafficSeen;
use crate::id::Name;
use crate::report::{GateSeen, NodeFault, ServiceSeen};
use crate::site::Site;
use crate::time::{Instant, Span};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

/// How long a stall is reported.
const STALL_REPORTED_FOR: Span = Span::from_ms(5_000);

#[derive(Debug)]
pub(super) struct OwnHealth {
    services: BTreeMap<Name, ServiceSeen>,
    /// What counts in place of the checks: for jobs, and during a handover.
    overruled: BTreeMap<Name, ServiceSeen>,
    gate: GateSeen,
    faults: BTreeSet<NodeFault>,
    traffic: TrafficSeen,
    stalled_until: Instant,
}

impl OwnHealth {
    pub(super) fn new(gate: GateSeen) -> Self {
        Self {
            services: BTreeMap::new(),
            overruled: BTreeMap::new(),
            gate,
            faults: BTreeSet::new(),
            traffic: TrafficSeen::default(),
            stalled_until: Instant::ZERO,
        }
    }

    pub(super) fn service(&self, name: &Name) -> Option<&ServiceSeen> {
        self.overruled.get(name).or_else(|| self.checked(name))
    }

    pub(super) fn checked(&self, name: &Name) -> Option<&ServiceSeen> {
        self.services.get(name)
    }

    /// Returns whether that is a change.
    pub(super) fn overrule(&mut self, health: BTreeMap<Name, ServiceSeen>) -> bool {
        core::mem::replace(&mut self.overruled, health) != self.overruled
    }

    /// Only the services of the current site: checks of an earlier one may still deliver results.
    pub(super) fn services_of(&self, site: &Site) -> Vec<(Name, ServiceSeen)> {
        site.services.keys().filter_map(|name| Some((name.clone(), self.service(name)?.clone()))).collect()
    }

    pub(super) const fn gate(&self) -> &GateSeen {
        &self.gate
    }

    pub(super) const fn traffic(&self) -> &TrafficSeen {
        &self.traffic
    }

    pub(super) fn has_fault(&self, fault: NodeFault) -> bool {
        self.faults.contains(&fault)
    }

    pub(super) fn stores_nothing(&self) -> bool {
        self.faults.iter().any(|fault| fault.stores_nothing())
    }

    pub(super) fn was_stalled(&self, now: Instant) -> bool {
        now < self.stalled_until
    }

    pub(super) fn faults(&self, now: Instant) -> Vec<NodeFault> {
        self.faults.iter().copied().chain(self.was_stalled(now).then_some(NodeFault::Stalled)).collect()
    }

    /// `None` if the service is no longer checked.
    pub(super) fn take_service(&mut self, name: Name, seen: Option<ServiceSeen>) {
        match seen {
            Some(seen) => drop(self.services.insert(name, seen)),
            None => drop(self.services.remove(&name)),
        }
    }

    pub(super) fn follow(&mut self, site: &Site) {
        self.services.retain(|name, _| site.services.contains_key(name));
    }

    pub(super) fn take_traffic(&mut self, seen: TrafficSeen) {
        self.traffic = seen;
    }

    /// Returns whether that is a change.
    pub(super) fn set_fault(&mut self, fault: NodeFault, is_on: bool) -> bool {
        if is_on { self.faults.insert(fault) } else { self.faults.remove(&fault) }
    }

    pub(super) const fn record_stall(&mut self, now: Instant) {
        self.stalled_until = now.after(STALL_REPORTED_FOR);
    }
}
