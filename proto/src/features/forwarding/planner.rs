//! Incidents about forwarders. A mesh of an older version has none.

use crate::features::forwarding::ForwarderSeen;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::marks::Mark;
use crate::state::State;
use crate::text::bounded_text;

pub(crate) fn current(
    state: &State,
    inventory: &Inventory,
    id: NodeId,
) -> Option<(IncidentKind, IncidentText)> {
    let (own, node) = (seen(inventory, id).filter(|_| is_needed(state, id))?, state.name_of(id));
    let line = match &own.problem {
        Some(why) => IncidentText::ForwarderFails { node, why: bounded_text(why) },
        None => {
            let peer = *own.unreachable.first()?;
            Mark::ForwarderUnreachable.hit();
            IncidentText::ForwarderUnreachable {
                node,
                peer: state.name_of(peer),
                port: seen(inventory, peer)?.port.into(),
            }
        }
    };
    Some((IncidentKind::ForwardingFailed(id), line))
}

/// The closing line, or `None` until the forwarder is connected again.
pub(crate) fn ending(state: &State, inventory: &Inventory, id: NodeId) -> Option<IncidentText> {
    if !is_needed(state, id) {
        return Some(IncidentText::ForwarderUnneeded);
    }
    let connected = &seen(inventory, id)?.activity.connected;
    let works = |peer: &NodeId| seen(inventory, *peer).is_some_and(|seen| seen.problem.is_none());
    (state.trusted().filter(works).all(|peer| peer == id || connected.contains(&peer)))
        .then(|| IncidentText::ForwarderWorks { node: state.name_of(id) })
}

fn is_needed(state: &State, id: NodeId) -> bool {
    state.site.endpoints.values().any(|spec| spec.forward.is_some())
        && state.is_server(id)
        && !state.is_isolated(id)
}

fn seen(inventory: &Inventory, id: NodeId) -> Option<&ForwarderSeen> {
    inventory.live_report(id)?.forwarder.as_ref()
}
