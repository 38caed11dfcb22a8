//! Checks whether another host already uses an address before it is first served.
//!
//! Takeovers do not wait for this. An address is probed when it is configured, and again as long as a host
//! answers. The core decides whether an answer comes from the mesh's own holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Event;
use stead_proto::state::State;
use tokio::sync::{mpsc, watch};

use super::addresses::vips;
use crate::vip::probe::{Probe, probe};
use crate::vip::rtnl::Link;

const ANSWER_WAIT: Duration = Duration::from_millis(300);
const AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Probes each address of the site that this node may serve.
pub(crate) async fn run(
    me: NodeId,
    uplink: Link,
    mut states: watch::Receiver<Arc<State>>,
    events: mpsc::Sender<Event>,
) {
    let mut known: BTreeMap<Name, (IpAddr, bool)> = BTreeMap::new();
    loop {
        let state = states.borrow_and_update().clone();
        let serves = state.is_server(me);
        let wanted = if serves { vips(&state) } else { BTreeMap::new() };
        known.retain(|name, (address, _)| wanted.get(name) == Some(address));
        for (name, address) in wanted {
            if known.get(&name).is_some_and(|(_, free)| *free) {
                continue;
            }
            let taken = ask(&uplink, address).await;
            known.insert(name.clone(), (address, taken.is_none()));
            if events.send(Event::Probed { endpoint: name, address, taken }).await.is_err() {
                return;
            }
        }
        let again = if known.values().all(|(_, free)| *free) { Duration::from_secs(60) } else { AGAIN_AFTER };
        if let Ok(Err(_)) = tokio::time::timeout(again, states.changed()).await {
            return;
        }
    }
}

/// The MAC address of another host that uses `address`.
async fn ask(uplink: &Link, address: IpAddr) -> Option<String> {
    match probe(uplink, address, ANSWER_WAIT).await {
        Ok(Probe::Free) => None,
        Ok(Probe::TakenBy(mac)) => {
            let mac: Vec<String> = mac.iter().map(|byte| format!("{byte:02x}")).collect();
            Some(mac.join(":"))
        }
        Err(error) => {
            tracing::warn!(%address, %error, "cannot check whether another server uses the address");
            None
        }
    }
}
