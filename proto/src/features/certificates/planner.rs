//! Incidents about TLS certificates. A mesh of an older version has no certificates.

use super::seen::{CertificateSeen, Condition};
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;

pub(crate) fn current(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
) -> impl Iterator<Item = (IncidentKind, IncidentText)> {
    state.site.certificates.keys().filter(move |name| is_needed(state, node, name)).filter_map(move |name| {
        let problem = bounded_text(&seen(inventory, node, name)?.problem()?);
        let line = IncidentText::CertificateProblem { node: state.name_of(node), problem };
        Some((IncidentKind::Certificate(node, name.clone()), line))
    })
}

/// The closing line, or `None` until the node reports a valid certificate.
pub(crate) fn ending(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
    name: &Name,
) -> Option<IncidentText> {
    if !is_needed(state, node, name) {
        return Some(IncidentText::CertificateUnneeded);
    }
    (seen(inventory, node, name)?.condition == Condition::Valid)
        .then(|| IncidentText::CertificateValid { node: state.name_of(node) })
}

fn is_needed(state: &State, node: NodeId, name: &Name) -> bool {
    state.site.certificates.contains_key(name)
        && crate::features::certificates::renewal::Rank::of(state, node).is_some()
}

fn seen<'a>(inventory: &'a Inventory, node: NodeId, name: &Name) -> Option<&'a CertificateSeen> {
    inventory.live_report(node)?.certificates.iter().find(|seen| seen.name == *name)
}
