//! Monitors the nodes' SSH servers: first host keys, changed host keys and closed ports.

use crate::command::Command;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::outside::{HostKey, Ssh};
use crate::state::State;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

/// How many nodes must see a changed key before an incident opens.
const WITNESSES_MIN: usize = 2;

/// Proposes each node's first host key once enough peers see it.
pub(super) fn plan(state: &State, inventory: &Inventory) -> Vec<Command> {
    let unknown =
        state.members.keys().filter(|node| !state.host_keys.contains_key(node) && !state.is_isolated(**node));
    let first = |node: &NodeId| {
        let keys: BTreeSet<HostKey> = seen(inventory, *node).map(|(_, key)| key).collect();
        let enough = |key: &HostKey| {
            state.count_host_key(inventory.live_reports(), *node, *key) >= state.confirmations_needed()
        };
        let key = keys.into_iter().find(enough)?;
        let witnesses = seen(inventory, *node).filter(|(_, seen)| *seen == key).map(|(witness, _)| witness);
        let reports = inventory.evidence(&witnesses.collect());
        Some(Command::HostKey { node: *node, key, reports })
    };
    unknown.filter_map(first).collect()
}

/// The incident line for a node whose host key has changed.
pub(super) fn current(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
) -> Option<(IncidentKind, IncidentText)> {
    let known = state.host_keys.get(&node)?;
    let mut others: BTreeMap<HostKey, usize> = BTreeMap::new();
    for (_, key) in seen(inventory, node).filter(|(_, key)| key != known) {
        *others.entry(key).or_default() += 1;
    }
    let (key, _) = others.into_iter().find(|(_, witnesses)| *witnesses >= WITNESSES_MIN)?;
    let differs = IncidentText::HostKeyDiffers { node: state.name_of(node), key, known: *known };
    Some((IncidentKind::HostKey(node), differs))
}

/// The closing line of a host key incident, or `None` while it lasts.
pub(super) fn ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    let known = state.host_keys.get(&node);
    let mut seen = seen(inventory, node).map(|(_, key)| key).peekable();
    let as_known = seen.peek().is_some() && seen.all(|key| Some(&key) == known);
    as_known.then(|| IncidentText::HostKeyAsKnown { node: state.name_of(node) })
}

/// The incident line for a node whose SSH server used to answer and is now unreachable for most peers. This
/// is not an accusation: the operator may have added a firewall.
pub(super) fn locked_out(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
) -> Option<(IncidentKind, IncidentText)> {
    let others = inventory.live_reports().filter(|report| report.from != node).count();
    let closed = shown(inventory, node).filter(|(_, shown)| *shown == Ssh::Closed).count();
    if closed == 0 || 2 * closed <= others || !state.host_keys.contains_key(&node) {
        return None;
    }
    let closed = IncidentText::SshClosed { node: state.name_of(node), port: state.site.watch.ssh_port };
    Some((IncidentKind::LockedOut(node), closed))
}

/// The closing line of a lockout incident, or `None` while it lasts.
pub(super) fn lockout_ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    seen(inventory, node).next().map(|_| IncidentText::SshOpen { node: state.name_of(node) })
}

/// The host key of `node` as each peer sees it.
fn seen(inventory: &Inventory, node: NodeId) -> impl Iterator<Item = (NodeId, HostKey)> {
    shown(inventory, node).filter_map(|(by, shown)| match shown {
        Ssh::Key(key) => Some((by, key)),
        Ssh::Closed => None,
    })
}

/// The result of each peer's SSH check of `node`.
fn shown(inventory: &Inventory, node: NodeId) -> impl Iterator<Item = (NodeId, Ssh)> {
    inventory
        .live_reports()
        .filter(move |report| report.from != node)
        .filter_map(move |report| Some((report.from, report.reach_of(node)?.ssh?)))
}
