//! Incidents about locked servers.

use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;
use alloc::string::String;
use alloc::vec::Vec;

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let locks =
        inventory.live_reports().filter_map(|report| report.upkeep.as_ref()).flat_map(|seen| &seen.locked);
    let line = |(node, provider): (&NodeId, &String)| {
        let text = IncidentText::Locked { provider: bounded_text(provider), node: state.name_of(*node) };
        (IncidentKind::Locked(*node), text)
    };
    locks.filter(|(node, _)| state.members.contains_key(node)).map(line).collect()
}

/// The node that asks the provider may be silent, so the locked server must be back, too.
pub(crate) fn ending(inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    inventory.is_up(node).then_some(IncidentText::Unlocked)
}
