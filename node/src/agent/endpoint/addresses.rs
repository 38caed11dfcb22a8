//! Which addresses and ports of this server belong to an endpoint, for each driver.

use crate::vip::own_addresses;
use crate::vip::rtnl::RtnlError;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use stead_proto::features::forwarding::Serve;
use stead_proto::id::{Name, NodeId};
use stead_proto::site::{Driver, EndpointSpec};
use stead_proto::state::State;

/// The addresses that the `vip` driver moves.
pub(crate) fn vips(state: &State) -> BTreeMap<Name, IpAddr> {
    let endpoints = state.site.endpoints.iter();
    endpoints
        .filter(|(_, spec)| spec.driver == Driver::Vip)
        .map(|(name, spec)| (name.clone(), spec.address))
        .collect()
}

/// The addresses that the lease gate guards, with ports for endpoints that use the servers' own addresses.
pub(crate) fn gated(state: &State, me: NodeId) -> BTreeMap<IpAddr, Vec<u16>> {
    // A witness may host an unrelated site on the same ports.
    let serves = state.members.get(&me).is_none_or(|member| member.role.serves());
    let endpoints = state.site.endpoints.values().filter(|spec| is_gated(spec));
    let ports = |spec: &EndpointSpec| if serves { gated_ports(spec).to_vec() } else { Vec::new() };
    endpoints.map(|spec| (spec.address, ports(spec))).collect()
}

/// Whether the lease gate enforces the endpoint's lease.
pub(crate) const fn is_gated(spec: &EndpointSpec) -> bool {
    match spec.driver {
        Driver::Vip | Driver::Dns(_) | Driver::FloatingIp(_) => true,
        Driver::Exec(_) | Driver::Tunnel(_) => false,
    }
}

/// Whether its holder puts the address on the uplink.
pub(crate) fn has_address(spec: &EndpointSpec) -> bool {
    match &spec.driver {
        Driver::Vip => true,
        Driver::FloatingIp(floating) => !floating.is_translated(),
        Driver::Exec(_) | Driver::Tunnel(_) | Driver::Dns(_) => false,
    }
}

/// Where visitors of an endpoint arrive on its holder.
pub(crate) fn arrivals(spec: &EndpointSpec) -> Result<BTreeSet<IpAddr>, RtnlError> {
    if spec.arrives_at_servers() { own_addresses() } else { Ok(BTreeSet::from([spec.address])) }
}

/// The ports of every server's own addresses that only the holder may serve.
pub(crate) fn gated_ports(spec: &EndpointSpec) -> &[u16] {
    let all_serve = spec.forward.as_ref().is_some_and(|forward| forward.serve == Serve::All);
    if spec.arrives_at_servers() && !all_serve { &spec.ports } else { &[] }
}
