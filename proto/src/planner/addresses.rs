//! Proposes a new roster address for a server whose peers see it at another address.

use crate::command::Command;
use crate::id::NodeId;
use crate::inventory::Inventory;
use crate::state::State;
use alloc::{collections::BTreeSet, vec::Vec};
use core::net::IpAddr;

pub(super) fn plan(state: &State, inventory: &Inventory) -> Vec<Command> {
    if !state.knows_new_addresses() {
        return Vec::new();
    }
    let moved = |node: &NodeId| {
        let seen = inventory.live_reports().filter_map(|report| report.reach_of(*node)?.at);
        let member = state.members.get(node)?;
        let seen: BTreeSet<IpAddr> = seen.filter(|at| !member.has_address(*at)).collect();
        let is_new = |at: &IpAddr| {
            state.count_new_address(inventory.live_reports(), *node, *at) >= state.confirmations_needed()
        };
        let address = seen.into_iter().find(is_new)?;
        let witnesses = inventory.nodes.keys().copied().filter(|witness| witness != node).collect();
        Some(Command::Address { node: *node, address, reports: inventory.evidence(&witnesses) })
    };
    state.members.keys().filter(|node| !state.is_isolated(**node)).filter_map(moved).collect()
}
