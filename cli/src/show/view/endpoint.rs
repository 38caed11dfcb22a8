//! The state of an endpoint, from the answers of all nodes.

use super::candidates::candidates;
use crate::agreement::{Agreement, node_name};
use crate::json::{Endpoint, EndpointState, Routing, RoutingState, Trouble, Verdict};
use stead_proto::id::{Name, NodeId};
use stead_proto::routing::Progress;
use stead_proto::site::{Driver, EndpointSpec};

pub(super) fn endpoint(agreement: &Agreement<'_>, name: &Name, spec: &EndpointSpec) -> Endpoint {
    let holding = agreement.holding(name);
    let state = agreement.state();
    let plan = state.and_then(|state| state.plans.get(name));
    let named = |node| node_name(agreement, node);
    let holding_page = holding
        .serving
        .iter()
        .any(|node| agreement.endpoint_at(*node, name).is_some_and(|endpoint| endpoint.holding_page));
    let word = match (holding.serving.len(), holding.agreed) {
        (0, true) => EndpointState::Unsure,
        (0, false) => EndpointState::Vacant,
        (1, true) if holding_page => EndpointState::HoldingPage,
        (1, true) => EndpointState::Served,
        (1, false) => EndpointState::Unsure,
        (_, _) => EndpointState::Contested,
    };
    let promised = |to| holding.promises.values().flatten().filter(|(node, _)| Some(*node) == to).count();
    let troubles = agreement.answers.keys().filter_map(|node| {
        let text = agreement.endpoint_at(*node, name)?.trouble.clone()?;
        Some(Trouble { node: named(*node), text })
    });
    let candidates = state.map(|state| candidates(agreement, state, name, spec, holding.holder));
    let next = candidates.into_iter().flatten().find(|candidate| candidate.verdict == Verdict::Next);
    Endpoint {
        name: name.to_string(),
        address: place(spec),
        ports: spec.ports.clone(),
        driver: match &spec.driver {
            Driver::Vip => "vip",
            Driver::Exec(_) => "exec",
            Driver::Tunnel(_) => "tunnel",
            Driver::Dns(_) => "dns",
            Driver::FloatingIp(_) => "floating-ip",
        },
        services: spec.services.iter().map(ToString::to_string).collect(),
        lease_ms: holding
            .holder
            .and_then(|holder| agreement.endpoint_at(holder, name)?.lease_ms)
            .unwrap_or(spec.lease_ms),
        state: word,
        holder: holding.holder.map(named),
        epoch: holding.epoch.map(|epoch| epoch.to_string()),
        promises: promised(holding.holder),
        voters: state.map_or(0, |state| state.config.voters.len()),
        serving: holding.serving.iter().map(|node| named(*node)).collect(),
        plan: plan.into_iter().flat_map(|plan| &plan.seats).map(|successor| named(successor.node)).collect(),
        next: next.map(|candidate| candidate.node),
        troubles: troubles.collect(),
        routing: holding.holder.and_then(|holder| routing(agreement, holder, name)),
    }
}

/// The endpoint's public address or host name.
pub(crate) fn place(spec: &EndpointSpec) -> String {
    match (&spec.driver, &spec.host) {
        (Driver::Dns(_) | Driver::Tunnel(_), Some(host)) => host.clone(),
        (Driver::Vip | Driver::Exec(_) | Driver::Tunnel(_) | Driver::Dns(_) | Driver::FloatingIp(_), _) => {
            spec.address.to_string()
        }
    }
}

/// Whether the DNS service or provider routes new visitors to `node`. Always true for other drivers.
pub(crate) fn routes_to(agreement: &Agreement<'_>, endpoint: &Name, node: NodeId) -> bool {
    let spec = agreement.state().and_then(|state| state.site.endpoints.get(endpoint));
    let is_local = spec.is_none_or(|spec| !spec.driver.is_routed());
    is_local || routing(agreement, node, endpoint).is_some_and(|routing| routing.since_unix_ms.is_some())
}

/// The routing progress that the holder reports.
fn routing(agreement: &Agreement<'_>, holder: NodeId, endpoint: &Name) -> Option<Routing> {
    let (_, report) = agreement.report_of(holder)?;
    let seen = report.routing.iter().find(|seen| seen.endpoint == *endpoint)?;
    let pending = Routing {
        state: RoutingState::Pending,
        since_unix_ms: None,
        took_ms: None,
        old_until_unix_ms: None,
        reason: None,
    };
    Some(match &seen.progress {
        Progress::Ready | Progress::Pending => pending,
        Progress::Active { since_unix_ms, took_ms, old_until_unix_ms } => Routing {
            state: RoutingState::Active,
            since_unix_ms: Some(*since_unix_ms),
            took_ms: Some(*took_ms),
            old_until_unix_ms: Some(*old_until_unix_ms),
            reason: None,
        },
        Progress::Blocked(why) | Progress::Unable(why) => {
            Routing { state: RoutingState::Failed, reason: Some(why.clone()), ..pending }
        }
    })
}
