//! The DNS service, the caches of resolvers, and a model of the thread that routes visitors to a server.

use super::view::{Told, View};
use crate::mesh::fixtures::home;
use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use stead_proto::dns::TTL_S_DEFAULT;
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;
use stead_proto::plan::Epoch;
use stead_proto::routing::{Progress, RoutingSeen};

/// From a request until all name servers return the new records.
const PROPAGATION_MS: u64 = 5_000;
/// As in the agent.
const GRACE_MS: u64 = 10_000;
const CHECK_EVERY_MS: u64 = 20_000;
const DRY_RUN_EVERY_MS: u64 = 300_000;

/// The address records of the site's name.
#[derive(Debug, Default)]
pub(crate) struct Zone {
    epoch: Option<Epoch>,
    /// From when each version is returned, the oldest first.
    versions: VecDeque<(u64, BTreeSet<IpAddr>)>,
}

#[derive(Debug)]
pub(crate) struct Router {
    /// The epoch under which this server holds the endpoint, and since when.
    held: Option<(Epoch, u64)>,
    listed: Option<BTreeSet<IpAddr>>,
    due_ms: u64,
    told: Told<RoutingSeen>,
}

impl Zone {
    pub(crate) fn ttl_ms() -> u64 {
        u64::from(TTL_S_DEFAULT) * 1_000
    }

    /// What resolvers return, each with its weight out of [`Self::ttl_ms`]. The ages of their caches are spread evenly.
    pub(crate) fn cached(&self, now_ms: u64) -> impl Iterator<Item = (u64, &BTreeSet<IpAddr>)> {
        let mut until_ms = now_ms;
        self.versions.iter().rev().map(move |(from_ms, addresses)| {
            let from_ms = (*from_ms).clamp(now_ms - Self::ttl_ms(), until_ms);
            (std::mem::replace(&mut until_ms, from_ms) - from_ms, addresses)
        })
    }

    /// The addresses that were written last.
    pub(crate) fn latest(&self) -> Option<&BTreeSet<IpAddr>> {
        self.versions.back().map(|(_, addresses)| addresses)
    }

    /// Whether all resolvers have the latest records.
    pub(crate) fn is_settled(&self, now_ms: u64) -> bool {
        self.versions.back().is_none_or(|(from_ms, _)| from_ms + Self::ttl_ms() <= now_ms)
    }

    /// Returns from when the records are in effect. The service refuses a former holder.
    fn write(&mut self, now_ms: u64, epoch: Epoch, addresses: BTreeSet<IpAddr>) -> Option<u64> {
        if self.epoch > Some(epoch) {
            return None;
        }
        self.epoch = Some(epoch);
        while self.versions.get(1).is_some_and(|(from_ms, _)| from_ms + Self::ttl_ms() <= now_ms) {
            self.versions.pop_front();
        }
        if self.versions.back().is_none_or(|(_, last)| *last != addresses) {
            self.versions.push_back((now_ms + PROPAGATION_MS, addresses));
        }
        self.versions.back().map(|(from_ms, _)| *from_ms)
    }
}

impl Router {
    pub(crate) const fn new() -> Self {
        Self { held: None, listed: None, due_ms: 0, told: Told::nothing() }
    }

    /// On a server that has its own token.
    pub(crate) fn step(&mut self, view: &View<'_>, zone: &mut Zone, events: &mut Vec<Event>) {
        let epoch = view.decided.serves.values().next().map(|(_, epoch)| *epoch);
        self.route(view, epoch.map(|epoch| (view.me, epoch)), &view.decided.forwarding.listed, zone, events);
    }

    pub(crate) fn step_as_token_server(&mut self, view: &View<'_>, zone: &mut Zone, events: &mut Vec<Event>) {
        let destination = view.decided.destinations.values().next();
        let listed = destination.map(|it| it.listed.iter().copied().map(home).collect());
        self.route(view, destination.map(|it| (it.holder, it.epoch)), &listed, zone, events);
    }

    /// `listed` are the addresses of the servers that forward to the holder.
    fn route(
        &mut self,
        view: &View<'_>,
        holder: Option<(NodeId, Epoch)>,
        listed: &Option<BTreeSet<IpAddr>>,
        zone: &mut Zone,
        events: &mut Vec<Event>,
    ) {
        let (now_ms, epoch) = (view.now.unix_ms, holder.map(|(_, epoch)| epoch));
        if epoch != self.held.map(|(epoch, _)| epoch) {
            (self.held, self.due_ms) = (epoch.map(|epoch| (epoch, now_ms)), 0);
        }
        let is_due = now_ms >= self.due_ms || epoch.is_some() && *listed != self.listed;
        let Some(endpoint) = view.state.site.endpoints.keys().next().filter(|_| is_due) else { return };
        self.listed.clone_from(listed);
        let (progress, pause_ms) = match self.held {
            None if view.has_token => (Progress::Ready, DRY_RUN_EVERY_MS),
            Some((_, since_ms)) if !view.has_token && now_ms - since_ms < GRACE_MS => (Progress::Pending, 0),
            Some((epoch, since_ms)) if view.has_token => {
                let addresses =
                    listed.iter().flatten().copied().chain(holder.map(|(node, _)| home(node))).collect();
                match zone.write(now_ms, epoch, addresses).filter(|from_ms| *from_ms <= now_ms) {
                    Some(_) => (active(since_ms), CHECK_EVERY_MS),
                    None => (Progress::Pending, 0),
                }
            }
            None | Some(_) => (Progress::Unable("the token has expired".into()), CHECK_EVERY_MS),
        };
        self.due_ms = now_ms + pause_ms;
        events.extend(
            self.told
                .news(RoutingSeen { endpoint: endpoint.clone(), epoch, progress, is_fallback: false })
                .map(Event::Routing),
        );
    }
}

fn active(held_since_ms: u64) -> Progress {
    let since_unix_ms = held_since_ms + PROPAGATION_MS;
    Progress::Active {
        since_unix_ms,
        took_ms: PROPAGATION_MS,
        old_until_unix_ms: since_unix_ms + Zone::ttl_ms(),
    }
}
