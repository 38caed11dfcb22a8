//! Incidents about pages.

use super::PagesSeen;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::{Cause, IncidentText};
use crate::inventory::Inventory;
use crate::report::Report;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{format, vec::Vec};

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let candidates = state.candidates();
    let mut current = Vec::new();
    for report in inventory.reports_of_live(&candidates) {
        for name in state.site.endpoints.keys() {
            let mut problems = report.pages.get(name).into_iter().flat_map(PagesSeen::problems);
            let Some((page, problem)) = problems.find(|(page, _)| page.needs_operator()) else { continue };
            let kind = match report.holds(name) {
                true => IncidentKind::Pages(name.clone()),
                false => IncidentKind::Standby(report.from, name.clone()),
            };
            let what = bounded_text(&format!("{}. {}", page.describe(problem), problem.remedy()));
            current.push((kind, IncidentText::PageProblem { node: state.name_of(report.from), what }));
        }
    }
    current
}

/// The closing line, or `None` until the holder's pages work.
pub(crate) fn holder_ending(state: &State, inventory: &Inventory, endpoint: &Name) -> Option<IncidentText> {
    if state.site.pages_of(endpoint).is_empty() {
        return Some(IncidentText::PagesUnchecked);
    }
    ending(state, inventory.holder(endpoint)?, endpoint)
}

/// The closing line, or `None` until `node` has the site's pages.
pub(crate) fn standby_ending(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
    endpoint: &Name,
) -> Option<IncidentText> {
    let is_cold = state.site.endpoints.get(endpoint).is_some_and(|spec| state.site.is_cold(spec));
    if state.site.pages_of(endpoint).is_empty() || !state.is_server(node) || is_cold {
        return Some(IncidentText::PagesUnchecked);
    }
    ending(state, inventory.live_report(node)?, endpoint)
}

fn ending(state: &State, report: &Report, endpoint: &Name) -> Option<IncidentText> {
    let seen = report.pages.get(endpoint)?;
    (seen.is_checked() && seen.problems().next().is_none())
        .then(|| IncidentText::PagesWork { node: state.name_of(report.from) })
}

/// Why the author of `report` has handed an endpoint over, if it was for a page.
pub(crate) fn cause(state: &State, report: &Report, endpoint: &Name) -> Option<Cause> {
    let (page, problem) = report.pages.get(endpoint)?.confirmed_problems().next()?;
    let what = bounded_text(&page.describe(problem));
    Some(Cause::PageFailed { node: state.name_of(report.from), what })
}
