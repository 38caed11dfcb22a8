//! The incident for an endpoint whose visitors see the error page.

use crate::id::Name;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::{Inventory, serves};
use crate::state::State;

pub(super) fn current<'a>(
    state: &'a State,
    inventory: &'a Inventory,
) -> impl Iterator<Item = (IncidentKind, IncidentText)> + 'a {
    state.site.endpoints.iter().filter_map(|(name, spec)| {
        let mut failing = inventory.down(inventory.holder(name)?.from, &state.site);
        let fails = failing.any(|(service, _)| spec.services.contains(service))
            && !state.candidates().iter().any(|node| inventory.is_ready(*node, spec));
        fails.then(|| (IncidentKind::ErrorPage(name.clone()), IncidentText::ErrorPage))
    })
}

/// The closing line, or `None` until a healthy server serves.
pub(super) fn ending(state: &State, inventory: &Inventory, name: &Name) -> Option<IncidentText> {
    let Some(spec) = state.site.endpoints.get(name) else { return Some(IncidentText::EndpointRemoved) };
    let holder = inventory.holder(name).filter(|report| serves(report, spec))?;
    Some(IncidentText::Serves { node: state.name_of(holder.from) })
}
