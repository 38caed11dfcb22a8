//! Whether an endpoint may be moved and moved back now, and between whom. Pure.

use super::{mesh, unfit, why};
use crate::agreement::Agreement;
use crate::exit::Failure;
use crate::json::Health;
use std::net::SocketAddr;
use stead_proto::dns::Dns;
use stead_proto::id::{Name, NodeId};
use stead_proto::site::Driver;

/// A drill that may begin.
pub(crate) struct Drilled {
    pub(crate) from: (NodeId, String),
    pub(crate) to: (NodeId, String),
    /// Where visitors find it, if it has an address and says a port.
    pub(crate) at: Option<SocketAddr>,
    /// The DNS service, the name and the port, if visitors find it by name alone.
    pub(crate) domain: Option<(Dns, String, u16)>,
    /// Whether visitors are routed by a DNS service or a provider.
    pub(crate) routed: bool,
}

/// Refuses whenever the way there or the way back is not sure.
pub(crate) fn drilled(agreement: &Agreement<'_>, endpoint: &Name) -> Result<Drilled, Failure> {
    let refused =
        |why: String| Failure::Failed(format!("{}. Nothing was ordered.", why.trim_end_matches('.')));
    let state = agreement.state().ok_or_else(|| refused("nobody answers".into()))?;
    let spec = state.site.endpoints.get(endpoint);
    let spec = spec.ok_or_else(|| Failure::Usage(format!("there is no endpoint {endpoint}")))?;
    let shown = mesh(agreement);
    if shown.health != Health::Ok {
        let why = shown.advice.first().cloned().unwrap_or_else(|| "`stead status` says why".into());
        return Err(refused(format!("the mesh is not well, so this is no time for a drill: {why}")));
    }
    let holding = agreement.holding(endpoint);
    let holder = holding.holder.filter(|_| holding.agreed).and_then(|holder| state.members.get(&holder));
    let holder = holder.ok_or_else(|| refused(format!("nobody serves {endpoint} for sure")))?;
    let against = unfit(agreement, holder, spec);
    if !against.is_empty() {
        let why = against.join("; it ");
        return Err(refused(format!("{} could not take {endpoint} back: it {why}", holder.name)));
    }
    let candidates = why(agreement, endpoint).map(|why| why.candidates).unwrap_or_default();
    let next = candidates.iter().find(|candidate| candidate.verdict == "next");
    let next = next.and_then(|next| state.member_named(&next.node));
    let next = next.ok_or_else(|| {
        refused(format!(
            "nobody could take {endpoint} over from {}: `stead why {endpoint}` says why",
            holder.name
        ))
    })?;
    // The address behind a name changes with the drill.
    let has_address = !matches!(spec.driver, Driver::Dns(_));
    let at = spec.ports.first().filter(|_| has_address).map(|port| SocketAddr::new(spec.address, *port));
    let domain = spec.domain().filter(|_| !has_address).zip(spec.ports.first());
    let routed = !matches!(spec.driver, Driver::Vip | Driver::Exec(_));
    Ok(Drilled {
        from: (holder.id, holder.name.to_string()),
        to: (next.id, next.name.to_string()),
        at,
        domain: domain.map(|((dns, host), port)| (dns.clone(), host.into(), *port)),
        routed,
    })
}
