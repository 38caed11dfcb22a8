//! Which share of the visitors is served at one instant.
//!
//! Every visitor writes to the database, and none waits or repeats his request. So a pause counts as an outage.

use super::outcome::Cause;
use super::server::Server;
use crate::cores::world::World;
use crate::models::dns::Zone;
use std::collections::BTreeMap;
use std::net::IpAddr;
use stead_proto::id::NodeId;

pub(super) const ALL_PPM: u64 = 1_000_000;
/// The clients that do not try the next address of a name, as browsers do.
const SIMPLE_CLIENTS_PPM: u64 = 200_000;

/// The server that visitors reach, and the share that does not find it. An error is the reason why none gets a page.
pub(super) fn reach(
    world: &World,
    servers: &BTreeMap<NodeId, Server>,
    zone: &Zone,
    now_ms: u64,
) -> Result<(NodeId, u64), Cause> {
    let address = world.state.site.endpoints.values().next().ok_or(Cause::NoHolder)?.address;
    let holder = servers.iter().find(|(node, _)| world.checker.is_open(**node, address));
    let (holder, server) = holder.ok_or(Cause::NoHolder)?;
    if !server.answers(now_ms) {
        return Err(Cause::Application);
    }
    if !server.certificate.is_valid(now_ms) {
        return Err(Cause::Certificate);
    }
    let found = |(weight, addresses): (u64, &std::collections::BTreeSet<IpAddr>)| {
        let (all, good) = addresses
            .iter()
            .fold((0, 0), |(all, good), at| (all + 1, good + u64::from(leads(world, *at, *holder))));
        if good == 0 { 0 } else { weight * (ALL_PPM - SIMPLE_CLIENTS_PPM * (all - good) / all) }
    };
    let found_ppm =
        zone.cached(now_ms).filter(|(weight, _)| *weight > 0).map(found).sum::<u64>() / Zone::ttl_ms();
    Ok((*holder, ALL_PPM - found_ppm))
}

/// Whether the server at this address is the holder, or forwards to it.
fn leads(world: &World, at: IpAddr, holder: NodeId) -> bool {
    let table = |node| Some(&world.hosts.get(&node)?.agent.as_ref()?.decided.forwarding.table);
    world.hosts.values().find(|host| host.home == at).is_some_and(|entry| {
        let sends = table(entry.id)
            .and_then(|table| table.routes.values().next())
            .is_some_and(|route| route.weights.contains_key(&holder));
        entry.id == holder || sends && table(holder).is_some_and(|table| table.peers.contains_key(&entry.id))
    })
}
