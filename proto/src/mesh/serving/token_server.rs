//! Routing by the token server (rule P17): where it sends visitors, and how the other servers learn the result.
//!
//! **Invariant.** A server becomes the destination only if it reports the lease, and a majority of the voters report their promise
//! to it. It stays that until another one does, or until it is isolated.

use crate::id::{Name, NodeId};
use crate::limits::PATIENCE;
use crate::mesh::reports::promised;
use crate::mesh::{Effect, Mesh};
use crate::plan::Epoch;
use crate::routing::{Progress, RoutingSeen};
use crate::rules::Rule;
use crate::site::tokens::Destination;
use crate::site::{Driver, EndpointSpec};
use crate::time::{Instant, Span};
use alloc::collections::BTreeMap;
use alloc::{format, vec::Vec};

use super::forwarding::LISTED_AFTER;
use super::since::Since;

/// A new holder waits so long for the token server before it reports a problem.
const SILENT_AFTER: Span = Span::from_ms(10_000);

/// Empty on every other node.
#[derive(Debug, Default)]
pub(crate) struct TokenServer {
    destinations: BTreeMap<Name, Destination>,
    /// Since when the first server can forward to the second.
    connected_since: Since<(NodeId, NodeId)>,
    /// What its own routing has found.
    results: BTreeMap<Name, RoutingSeen>,
}

impl TokenServer {
    /// For its report: each result with its holder, which is `None` after a mere check of the token.
    pub(crate) fn routes(&self) -> Vec<(Option<NodeId>, RoutingSeen)> {
        let route = |seen: &RoutingSeen| {
            let destination = self.destinations.get(&seen.endpoint);
            (destination.map(|it| it.epoch) == seen.epoch)
                .then(|| (destination.map(|it| it.holder), seen.clone()))
        };
        self.results.values().filter_map(route).collect()
    }
}

impl Mesh {
    /// Takes a result of this node's own routing.
    pub(crate) fn take_routing(&mut self, now: Instant, seen: RoutingSeen, out: &mut Vec<Effect>) {
        if self.state.site.tokens.is_none() {
            self.leases.take_routing(seen);
        } else if self.state.has_tokens(self.me) {
            self.token_server.results.insert(seen.endpoint.clone(), seen);
        }
        self.reporter.expedite();
        self.reconsider_all(now, out);
    }

    /// Runs after each report, also this node's own.
    pub(crate) fn follow_token_server(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.state.token_server() == Some(self.me) || !self.token_server.destinations.is_empty() {
            self.choose_destinations(now, out);
        }
        if self.state.site.tokens.is_none() || !self.state.is_server(self.me) {
            return;
        }
        let routed = self.state.site.endpoints.iter().filter(|(_, spec)| spec.driver.is_routed());
        for seen in
            Vec::from_iter(routed.filter_map(|(name, spec)| self.routing_by_token_server(now, name, spec)))
        {
            if self.leases.take_routing(seen) {
                self.reporter.expedite();
            }
        }
    }

    fn choose_destinations(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.track_forwarders(now);
        let is_mine = self.state.token_server() == Some(self.me) && !self.joining.is_isolated();
        let destination = |(name, spec): (&Name, &EndpointSpec)| {
            let before = self.token_server.destinations.get(name).map(|it| (it.epoch, it.holder));
            let before = before.filter(|(_, holder)| *holder == self.me || self.trusts(*holder));
            let other = self
                .proven_holder(now, name)
                .filter(|(_, holder)| before.is_none_or(|(_, known)| known != *holder));
            let (epoch, holder) = other.or(before)?;
            let is_listed = |((_, to), since): &(&(NodeId, NodeId), Instant)| {
                *to == holder
                    && spec.forward.is_some()
                    && (*since == Instant::ZERO || now.since(*since) >= LISTED_AFTER)
            };
            let listed = self
                .token_server
                .connected_since
                .all()
                .filter(is_listed)
                .map(|((from, _), _)| *from)
                .collect();
            Some((name.clone(), Destination { holder, epoch, listed }))
        };
        let routed = self.state.site.endpoints.iter().filter(|(_, spec)| is_mine && spec.driver.is_routed());
        let next: BTreeMap<Name, Destination> = routed.filter_map(destination).collect();
        self.token_server.results.retain(|name, _| is_mine && self.state.site.endpoints.contains_key(name));
        if next != self.token_server.destinations {
            self.token_server.destinations.clone_from(&next);
            out.push(Effect::Route(next));
        }
    }

    fn proven_holder(&self, now: Instant, name: &Name) -> Option<(Epoch, NodeId)> {
        let lease_of = |node: NodeId| {
            self.peer_table
                .fresh_report(now, node)
                .filter(|_| node == self.me || self.trusts(node))?
                .lease(name)
        };
        let promise_of = |voter: NodeId| {
            // Its own last report may be half a second old.
            if voter == self.me {
                promised(self.leases.all().get(name)?, now)
            } else {
                lease_of(voter)?.promised
            }
        };
        let claim = |node: NodeId| {
            let epoch = lease_of(node)?.holding?;
            let promises = self
                .state
                .config
                .voters
                .iter()
                .filter_map(|voter| promise_of(*voter))
                .filter(|(to, _)| *to == node);
            (promises.count() >= self.state.config.majority() || !Rule::ProvenHolder.holds())
                .then_some((epoch, node))
        };
        self.state.members.keys().copied().filter(|node| self.state.is_server(*node)).filter_map(claim).max()
    }

    /// The rule by which a holder with its own token lists its peers, for every pair of servers.
    fn track_forwarders(&mut self, now: Instant) {
        let can_receive = |node: &NodeId| {
            let seen = self.peer_table.last_report(*node).and_then(|report| report.forwarder.as_ref());
            seen.is_some_and(|seen| seen.problem.is_none())
        };
        // An agent that has just started has not watched them, and must not drop them from the name.
        let begun = if now.since(self.started) < PATIENCE.plus(LISTED_AFTER) { Instant::ZERO } else { now };
        let mut connected = Vec::new();
        for from in self.servers().filter(|node| self.is_in_service(*node)) {
            for to in self.servers().filter(can_receive) {
                if self.can_forward(now, from, to) {
                    connected.push((from, to));
                }
            }
        }
        self.token_server.connected_since.update(connected, begun);
    }

    /// This server's routing, from the token server's report. `None` if the last result stands.
    fn routing_by_token_server(&self, now: Instant, name: &Name, spec: &EndpointSpec) -> Option<RoutingSeen> {
        let (epoch, on) =
            (self.serving().get(name).map(|serving| serving.epoch), &self.state.site.tokens.as_ref()?.on);
        let with = |progress| RoutingSeen { endpoint: name.clone(), epoch, progress, is_fallback: false };
        let server = self.state.token_server().filter(|node| *node == self.me || self.trusts(*node));
        let report = server.and_then(|node| self.peer_table.fresh_report(now, node));
        let route = report.and_then(|report| report.routes.iter().find(|(_, seen)| seen.endpoint == *name));
        let told = |why: &str| crate::text::bounded_text(&format!("on {on}, which has the tokens: {why}"));
        match (epoch, route) {
            (None, None) => None,
            (None, Some((holder, seen))) => Some(with(match &seen.progress {
                // A provider may fail for one server only.
                Progress::Unable(_) if holder.is_some() && matches!(spec.driver, Driver::FloatingIp(_)) => {
                    Progress::Ready
                }
                Progress::Unable(why) | Progress::Blocked(why) => Progress::Blocked(told(why)),
                Progress::Ready | Progress::Pending | Progress::Active { .. } => Progress::Ready,
            })),
            (Some(_), Some((holder, seen))) if *holder == Some(self.me) => {
                let progress = match &seen.progress {
                    Progress::Unable(why) if matches!(spec.driver, Driver::FloatingIp(_)) => {
                        Progress::Unable(told(why))
                    }
                    Progress::Unable(why) | Progress::Blocked(why) => Progress::Blocked(told(why)),
                    other @ (Progress::Ready | Progress::Pending | Progress::Active { .. }) => other.clone(),
                };
                Some(RoutingSeen { is_fallback: seen.is_fallback, ..with(progress) })
            }
            (Some(_), None) if self.leases.is_routed(name) => None,
            (Some(_), _) => {
                let is_late =
                    self.leases.held_since(now, name).is_some_and(|since| now.since(since) >= SILENT_AFTER);
                Some(with(if is_late {
                    Progress::Blocked(format!(
                        "{on} has the tokens, and does not route visitors here. Check that it runs"
                    ))
                } else {
                    Progress::Pending
                }))
            }
        }
    }
}
