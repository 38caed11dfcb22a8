//! Keeps two address lists in the gate current for DNS endpoints: this host's addresses, whose ports it
//! guards, and the other servers, whose health checks it lets through.
//!
//! Idle if the site has no such endpoint.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use stead_proto::id::NodeId;
use stead_proto::site::EndpointSpec;
use stead_proto::state::State;
use tokio::sync::watch;

use crate::kernel::KernelError;
use crate::kernel::host_addresses::HostAddresses;
use crate::kernel::reset_rule::ResetRule;
use crate::vip::own_addresses;

/// The longest delay until a new local address is guarded.
const EVERY: Duration = Duration::from_secs(1);

/// Updates both lists until the core ends.
pub(crate) async fn run(
    me: NodeId,
    host_addresses: HostAddresses,
    mut refusal: ResetRule,
    mut states: watch::Receiver<Arc<State>>,
) {
    let (mut host_addresses, mut told) = (Some(host_addresses), None);
    loop {
        let state = states.borrow_and_update().clone();
        let is_named = state.site.endpoints.values().any(EndpointSpec::arrives_at_servers);
        if let Some(mut table) = host_addresses.take() {
            let friends = if is_named { addresses_of_others(me, &state) } else { BTreeSet::new() };
            let done = tokio::task::spawn_blocking(move || {
                let done = if is_named {
                    let own = own_addresses().map_err(KernelError::from);
                    own.and_then(|own| table.follow(&own, &friends))
                        .and_then(|()| Ok(refusal.ensure_installed()?))
                } else {
                    table.follow(&BTreeSet::new(), &friends)
                };
                let done = done.map_err(|error| error.to_string());
                (table, refusal, done)
            });
            let Ok((table, again, done)) = done.await else { return std::future::pending().await };
            (host_addresses, refusal) = (Some(table), again);
            if let Some(why) = done.as_ref().err().filter(|why| told.as_ref() != Some(*why)) {
                tracing::error!(%why, "cannot protect the ports of endpoints that use DNS");
            }
            told = done.err();
        }
        let changed = match tokio::time::timeout(EVERY, states.changed()).await {
            Ok(changed) => changed,
            Err(_) if is_named => continue,
            Err(_) => states.changed().await,
        };
        if changed.is_err() {
            return std::future::pending().await;
        }
    }
}

pub(super) fn addresses_of_others(me: NodeId, state: &State) -> BTreeSet<IpAddr> {
    let others = state.members.values().filter(|member| member.id != me && !state.is_isolated(member.id));
    others.flat_map(|member| &member.addresses).map(|home| home.ip().to_canonical()).collect()
}
