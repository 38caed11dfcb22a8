//! Incidents about endpoints that are routed by a DNS service or a provider. One is open while routing fails
//! for the holder, or would fail for a successor.

use crate::id::Name;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::marks::Mark;
use crate::report::Report;
use crate::routing::{Progress, RoutingSeen};
use crate::site::Driver;
use crate::state::State;
use crate::text::bounded_text;
use alloc::string::{String, ToString as _};

/// The routing failures, those of holders first. A witness never takes over, so its failures do not count.
pub(super) fn failures(
    state: &State,
    inventory: &Inventory,
) -> impl Iterator<Item = (IncidentKind, IncidentText)> {
    let of =
        move |holds: bool| routing_reports(inventory).filter(move |(_, seen)| seen.epoch.is_some() == holds);
    of(true).chain(of(false)).filter(|(report, _)| state.is_server(report.from)).filter_map(
        |(report, seen)| {
            let (Progress::Blocked(why) | Progress::Unable(why)) = &seen.progress else { return None };
            let (host, node, why) =
                (host(state, &seen.endpoint)?, state.name_of(report.from), bounded_text(why));
            let incident_text = match seen.epoch {
                Some(_) => {
                    Mark::RoutingFailed.hit();
                    IncidentText::RoutingFailed { host, node, why }
                }
                None => IncidentText::RoutingUnready { host, node, why },
            };
            Some((IncidentKind::RoutingFailed(seen.endpoint.clone()), incident_text))
        },
    )
}

/// The closing line, or `None` until the holder reports that visitors reach it.
pub(super) fn ending(state: &State, inventory: &Inventory, endpoint: &Name) -> Option<IncidentText> {
    let Some(host) = host(state, endpoint) else { return Some(IncidentText::RoutingEnded) };
    let is_shown = |(_, seen): (&Report, &RoutingSeen)| {
        seen.endpoint == *endpoint && matches!(seen.progress, Progress::Active { .. })
    };
    routing_reports(inventory).any(is_shown).then(|| {
        Mark::RoutingRecovered.hit();
        IncidentText::RoutingWorks { host }
    })
}

fn routing_reports(inventory: &Inventory) -> impl Iterator<Item = (&Report, &RoutingSeen)> {
    inventory.live_reports().flat_map(|report| report.routing.iter().map(move |seen| (report, seen)))
}

/// The name or the address of an endpoint, if a DNS service or a provider routes its visitors.
fn host(state: &State, endpoint: &Name) -> Option<String> {
    let spec = state.site.endpoints.get(endpoint)?;
    match spec.driver {
        Driver::Vip | Driver::Exec(_) | Driver::Tunnel(_) => None,
        Driver::Dns(_) => spec.host.clone(),
        Driver::FloatingIp(_) => Some(spec.address.to_string()),
    }
}
