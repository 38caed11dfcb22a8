//! Keeps the forwarder running, and gives it and the kernel the core's decisions.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use stead_proto::features::forwarding::{ForwarderSeen, Forwarding, Table};
use stead_proto::limits::ADDRESSES_MAX;
use stead_proto::mesh::{Event, Observation};
use stead_proto::roster::bounded_text;
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::own_addresses::addresses_of_others;
use super::routing::router::RoutingInputs;
use crate::base::config::Config;
use crate::base::identity::Identity;
use crate::base::route;
use crate::companion::handle::Handle;
use crate::features::forwarding::Forwarder;
use crate::kernel::divert::{Divert, Rules};
use crate::log_events;
use crate::vip::own_addresses;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The retry interval after repeated failures.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct Supervisor {
    context: RoutingInputs,
    forwarder: Handle<Forwarder>,
    uplink: String,
    divert: Divert,
}

impl Supervisor {
    pub(crate) fn new(context: RoutingInputs, config: &Config, identity: &Identity, instance: &str) -> Self {
        let forwarder = Handle::new(context.me, config, identity, log_events::FORWARDER_STARTED);
        Self { context, forwarder, uplink: config.uplink.clone(), divert: Divert::of(instance) }
    }

    /// Idle until the core's first decision, and while no endpoint is forwarded.
    pub(crate) async fn run(mut self) {
        let (mut pause, mut told) = (Duration::MAX, None::<ForwarderSeen>);
        while !matches!(timeout(pause, self.context.forwarding.changed()).await, Ok(Err(_))) {
            let wanted = self.context.forwarding.borrow_and_update().clone();
            let seen = if wanted.table.routes.is_empty() {
                self.forwarder.stop().await;
                block_in_place(|| self.divert.remove());
                None
            } else {
                Some(self.apply(&wanted).await)
            };
            let [before, problem] = [&told, &seen].map(|seen| seen.as_ref()?.problem.as_ref());
            if let Some(why) = problem.filter(|_| problem != before) {
                tracing::warn!(event = %log_events::FORWARDER_FAILED, why, "this server cannot forward visitors");
            }
            pause = match (&seen, before.and(problem)) {
                (None, _) => Duration::MAX,
                (Some(_), None) => CHECK_EVERY,
                (Some(_), Some(_)) => AGAIN_AFTER,
            };
            if seen != told {
                told.clone_from(&seen);
                // An error means that the core has ended.
                let _ = self
                    .context
                    .events
                    .send(Event::Observed(Observation::Forwarder(seen.map(Box::new))))
                    .await;
            }
        }
        std::future::pending().await
    }

    async fn apply(&mut self, wanted: &Forwarding) -> ForwarderSeen {
        let (own, public) = (own_addresses().unwrap_or_default(), self.context.own_addresses());
        let table = Table { local: in_dial_order(&own, &public), ..wanted.table.clone() };
        let answer = self.forwarder.send(&table).await;
        let mut activity = answer.as_ref().cloned().unwrap_or_default();
        activity.connected.retain(|node| table.peers.contains_key(node));
        let port = self.forwarder.port();
        let rules = Rules {
            uplink: self.uplink.clone(),
            // A server that is alone refuses visitors, so that their browsers try the next address.
            forwarder: (!activity.connected.is_empty() || wanted.awaits_own_start()).then_some(port),
            ports: wanted.diverted_percent.clone(),
            proxy_ports: table.routes.values().filter_map(|route| route.proxy_port).collect(),
            own,
            peers: addresses_of_others(self.context.me, &self.context.states.borrow()),
        };
        let installed = block_in_place(|| self.divert.ensure(rules));
        let problem = answer
            .err()
            .map(|error| error.to_string())
            .or(installed.err().map(|error| error.to_string()))
            .map(|why| bounded_text(&why));
        ForwarderSeen {
            key: self.forwarder.key,
            port,
            public: public.into_iter().take(ADDRESSES_MAX).collect(),
            problem,
            unreachable: BTreeSet::new(),
            activity,
        }
    }
}

/// First the addresses at which visitors arrive: the public ones, or behind NAT those of the default route.
fn in_dial_order(own: &BTreeSet<IpAddr>, public: &BTreeSet<IpAddr>) -> Vec<IpAddr> {
    let default = route::default_sources();
    let mut own: Vec<IpAddr> = own.iter().copied().collect();
    own.sort_by_key(|address| (!public.contains(address), !default.contains(address)));
    own
}
