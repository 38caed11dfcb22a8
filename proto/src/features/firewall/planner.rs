//! Incidents about firewalls.

use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;

pub(crate) fn current(
    state: &State,
    inventory: &Inventory,
    id: NodeId,
) -> Option<(IncidentKind, IncidentText)> {
    let (seen, node) = (inventory.live_report(id)?.firewall.as_ref()?, state.name_of(id));
    let line = match &seen.problem {
        Some(why) => IncidentText::FirewallFails { node, why: bounded_text(why) },
        None if seen.was_restored => IncidentText::FirewallRestored { node },
        None => return None,
    };
    Some((IncidentKind::Firewall(id), line))
}

/// The closing line of a firewall incident for which [`current`] has no line, or `None` while that is unknown.
pub(crate) fn ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    let report = inventory.live_report(node)?;
    (report.firewall.is_some() || state.site.firewall.is_none()).then_some(IncidentText::FirewallWorks)
}
