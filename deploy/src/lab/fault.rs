//! Network faults, injected in the kernel at the switch.
//!
//! A *cut* is directed: it blocks all frames from one host to another. It is an egress filter on the
//! receiver's port (clsact, classic BPF, direct action) that drops by source MAC. So any set of pairs can be
//! cut, without eBPF, nft or real root.
//!
//! **Invariant.** A port's filter is replaced atomically: a frame sees the old or the new set of cuts, never
//! a mix.
//!
//! Deliberately absent: a cut does not stop a node that forges its source MAC; [`Lab::link_down`] does.

use super::error::LabError;
use super::filter::{self, Instruction};
use super::place::LabHost;
use super::ready;
use super::route::{self, State};
use super::topology::{Lab, PREFIX_IP4, PREFIX_IP6, UPLINK};
use std::collections::BTreeSet;
use std::net::IpAddr;

impl Lab {
    /// Blocks frames from `from` to `to`, in that direction only.
    pub fn cut(&mut self, from: LabHost, to: LabHost) -> Result<(), LabError> {
        let mut cuts = self.cuts.clone();
        cuts.insert((from, to));
        self.set_cuts(cuts)
    }

    /// Removes the cut from `from` to `to`.
    pub fn heal(&mut self, from: LabHost, to: LabHost) -> Result<(), LabError> {
        let mut cuts = self.cuts.clone();
        cuts.remove(&(from, to));
        self.set_cuts(cuts)
    }

    /// Removes all cuts.
    pub fn heal_all(&mut self) -> Result<(), LabError> {
        self.set_cuts(BTreeSet::new())
    }

    /// Cuts both directions between hosts of different groups. Hosts in no group are unaffected.
    pub fn partition(&mut self, groups: &[&[LabHost]]) -> Result<(), LabError> {
        let mut cuts = self.cuts.clone();
        for (at, group) in groups.iter().enumerate() {
            let others = groups
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != at)
                .flat_map(|(_, group)| group.iter());
            for other in others {
                cuts.extend(group.iter().map(|place| (*place, *other)));
            }
        }
        self.set_cuts(cuts)
    }

    /// Cuts both directions between a host and all others. Unlike with [`Lab::link_down`], its interface
    /// stays up.
    pub fn isolate(&mut self, place: LabHost) -> Result<(), LabError> {
        let others: Vec<LabHost> = self.places().filter(|other| *other != place).collect();
        self.partition(&[&[place], &others])
    }

    /// Replaces the set of cuts.
    ///
    /// # Errors
    /// A host is unknown, or the kernel rejects a filter. In that case the next call rewrites all filters.
    pub fn set_cuts(&mut self, cuts: BTreeSet<(LabHost, LabHost)>) -> Result<(), LabError> {
        for (from, to) in &cuts {
            self.namespace(*from).and(self.namespace(*to))?;
        }
        let changed: BTreeSet<LabHost> = if self.cuts_known {
            cuts.symmetric_difference(&self.cuts).map(|(_, to)| *to).collect()
        } else {
            self.places().collect()
        };
        let changes = changed.iter().map(|to| {
            let senders: Vec<[u8; 6]> =
                cuts.iter().filter(|cut| cut.1 == *to).map(|cut| cut.0.mac()).collect();
            let program: Vec<u8> =
                filter::drop_from(&senders).into_iter().flat_map(Instruction::bytes).collect();
            route::set_egress_filter(to.port(), &program)
        });
        let changes = changes.collect();
        self.cuts_known = false;
        route::apply(self.switch(), changes)?;
        (self.cuts, self.cuts_known) = (cuts, true);
        Ok(())
    }

    /// The active cuts, as (sender, receiver).
    #[must_use]
    pub const fn cuts(&self) -> &BTreeSet<(LabHost, LabHost)> {
        &self.cuts
    }

    /// Takes the switch port down: the host loses its carrier but keeps its addresses.
    pub fn link_down(&self, place: LabHost) -> Result<(), LabError> {
        self.set_link(place, State::Down)
    }

    /// Reverses [`Lab::link_down`].
    pub fn link_up(&self, place: LabHost) -> Result<(), LabError> {
        self.set_link(place, State::Up)
    }

    fn set_link(&self, place: LabHost, state: State) -> Result<(), LabError> {
        self.namespace(place)?;
        route::apply(self.switch(), vec![route::set_state(place.port(), state)])
    }

    /// Replaces a host's addresses in the family of `new`, except link-local ones.
    pub fn set_address(&self, place: LabHost, new: IpAddr) -> Result<(), LabError> {
        let namespace = self.namespace(place)?;
        let held = route::addresses(namespace, UPLINK)?;
        let old = |ip: IpAddr| ip.is_ipv4() == new.is_ipv4() && ip != new && !link_local(ip);
        let mut changes: Vec<_> = held
            .iter()
            .filter(|(ip, _)| old(*ip))
            .map(|(ip, prefix)| route::delete_address(UPLINK, *ip, *prefix))
            .collect();
        if !held.iter().any(|(ip, _)| *ip == new) {
            let prefix = if new.is_ipv4() { PREFIX_IP4 } else { PREFIX_IP6 };
            changes.push(route::add_address(UPLINK, new, prefix));
        }
        route::apply(namespace, changes)?;
        ready::until_solicitable(namespace, &[new])
    }

    /// Adds a /32 or /128 address, as a driver or a mistaken operator would. Fails if the host already has
    /// it.
    pub fn add_address(&self, place: LabHost, ip: IpAddr) -> Result<(), LabError> {
        let prefix = if ip.is_ipv4() { 32 } else { 128 };
        let namespace = self.namespace(place)?;
        route::apply(namespace, vec![route::add_address(UPLINK, ip, prefix)])?;
        ready::until_solicitable(namespace, &[ip])
    }

    /// Deletes an address, as a DHCP client or network manager would. Returns whether it existed.
    pub fn delete_address(&self, place: LabHost, ip: IpAddr) -> Result<bool, LabError> {
        let namespace = self.namespace(place)?;
        let held = route::addresses(namespace, UPLINK)?.into_iter().filter(|(held, _)| *held == ip);
        let changes: Vec<_> = held.map(|(ip, prefix)| route::delete_address(UPLINK, ip, prefix)).collect();
        let found = !changes.is_empty();
        route::apply(namespace, changes).map(|()| found)
    }

    /// A host's current addresses, except link-local ones.
    pub fn addresses(&self, place: LabHost) -> Result<Vec<IpAddr>, LabError> {
        let held = route::addresses(self.namespace(place)?, UPLINK)?;
        Ok(held.into_iter().map(|(ip, _)| ip).filter(|ip| !link_local(*ip)).collect())
    }
}

fn link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}
