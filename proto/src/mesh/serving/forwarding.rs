//! Decides where this node forwards visitors, and which servers the name of an endpoint lists.
//!
//! **Invariant.** Nothing is decided before the node has joined: the forwarder keeps the table of the
//! previous agent, so a restart changes no route.
//!
//! Routine events lead to a new decision only if they change one of its inputs. Debug builds decide after every event, and
//! assert that nothing was missed.

use super::since::Since;
use crate::features::forwarding::{Admission, Forward, ForwarderSeen, Forwarding, Route, Serve, WEIGHT_MAX};
use crate::id::{Name, NodeId};
use crate::limits::{ADDRESSES_MAX, PATIENCE};
use crate::liveness::Row;
use crate::marks::Mark;
use crate::mesh::reports::promised;
use crate::mesh::{Effect, Mesh, Phase};
use crate::report::Report;
use crate::roster::{Contact, Standing};
use crate::site::EndpointSpec;
use crate::time::{Instant, Span};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::net::IpAddr;

/// A server that has become healthy starts with a quarter of its weight, and gains one more in each step.
const SLOW_START_STEP: Span = Span::from_ms(3_000);
/// How long a server must be able to forward before it is listed. It limits the updates that a flapping one causes.
pub(super) const LISTED_AFTER: Span = Span::from_ms(5_000);
/// Longer than a restarted forwarder needs to connect.
const UNREACHABLE_AFTER: Span = Span::from_ms(10_000);

#[derive(Debug, Default)]
pub(crate) struct ForwardingState {
    forwarder: Option<ForwarderSeen>,
    decided: Option<Forwarding>,
    /// The endpoints whose visitors would have to wait here for a start.
    pub(super) awaited: BTreeSet<Name>,
    /// Since when each server can serve each endpoint.
    ready_since: Since<(Name, NodeId)>,
    /// Since when each peer can forward to this node.
    connected_since: Since<NodeId>,
    /// Since when this node cannot forward to each peer, although the peer's forwarder works.
    unreachable_since: Since<NodeId>,
    /// Until when a name keeps the peers that the previous agent listed.
    keeps_listing_until: Instant,
    /// `None` if an input has changed since.
    decided_at: Option<Instant>,
    /// No timeout comes before this.
    due: Instant,
}

impl ForwardingState {
    /// An input has changed, so the decision is made again after this event.
    pub(crate) const fn expedite(&mut self) {
        self.decided_at = None;
    }

    /// Takes note of a node's new report.
    pub(crate) fn take_row(&mut self, before: Option<&Row>, row: &Row) {
        let fresh = before.filter(|before| row.received.since(before.received) < PATIENCE);
        let is_same = |old: &Report, new: &Report| {
            (&old.services, &old.leases, &old.forwarder) == (&new.services, &new.leases, &new.forwarder)
        };
        if !fresh.is_some_and(|before| is_same(&before.report, &row.report)) {
            self.expedite();
        }
    }

    pub(super) fn has_working_forwarder(&self) -> bool {
        self.forwarder.as_ref().is_some_and(|seen| seen.problem.is_none())
    }

    /// A restarted holder has not watched its peers for long enough to list any.
    pub(super) const fn keep_listing(&mut self, now: Instant) {
        self.keeps_listing_until = now.after(PATIENCE).after(LISTED_AFTER);
    }
}

impl Mesh {
    pub(crate) fn take_forwarder(&mut self, seen: Option<Box<ForwarderSeen>>) {
        self.forwarding.forwarder = seen.map(|seen| *seen);
    }

    pub(crate) fn forwarder_seen(&self, now: Instant) -> Option<ForwarderSeen> {
        let unreachable =
            self.forwarding.unreachable_since.lasting(now, UNREACHABLE_AFTER).copied().collect();
        Some(ForwarderSeen { unreachable, ..self.forwarding.forwarder.clone()? })
    }

    /// Emits [`Effect::Forward`] if the decision has changed.
    pub(crate) fn settle_forwarding(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !matches!(self.joining.phase(), Phase::Running | Phase::Isolated) {
            return self.forwarding.expedite();
        }
        if let Some(decided_at) = self.forwarding.decided_at.filter(|_| now >= self.forwarding.due) {
            // Reports and renewals have usually put it off.
            self.forwarding.due = self.next_forwarding_timeout(decided_at);
        }
        let is_due = self.forwarding.decided_at.is_none() || now >= self.forwarding.due;
        if !is_due && !cfg!(debug_assertions) {
            return;
        }
        self.track_unreachable(now);
        let mut next = Forwarding::default();
        if self.forwarded_endpoints().next().is_some() && self.state.is_server(self.me) {
            self.track_servers(now);
            next = self.decide_forwarding(now);
        }
        if self.forwarding.decided.as_ref() != Some(&next) {
            assert!(is_due, "an input of the forwarding changed unnoticed: {next:?}");
            self.forwarding.decided = Some(next.clone());
            out.push(Effect::Forward(Box::new(next)));
        }
        if is_due {
            (self.forwarding.decided_at, self.forwarding.due) = (Some(now), now);
        }
    }

    /// The first instant after `after` at which a report becomes stale, a promise ends, a weight rises or a server is listed.
    fn next_forwarding_timeout(&self, after: Instant) -> Instant {
        let ForwardingState { ready_since, connected_since, keeps_listing_until, .. } = &self.forwarding;
        let stale = self.peer_table.rows().values().map(|row| row.received.after(PATIENCE));
        let ended = self.leases.all().values().filter_map(|lease| Some(lease.promise()?.end()));
        let heavier = ready_since.all().flat_map(|(_, since)| slow_start_steps(since));
        let listed = connected_since.all().map(|(_, since)| since.after(LISTED_AFTER));
        let all = stale.chain(ended).chain(heavier).chain(listed).chain([*keeps_listing_until]);
        all.filter(|at| *at > after).min().unwrap_or(Instant::NEVER)
    }

    fn forwarded_endpoints(&self) -> impl Iterator<Item = (&Name, &EndpointSpec, &Forward)> {
        self.state.site.endpoints.iter().filter_map(|(name, spec)| Some((name, spec, spec.forward.as_ref()?)))
    }

    /// The trusted servers, this one included. An isolated node has none.
    pub(super) fn servers(&self) -> impl Iterator<Item = NodeId> {
        let is_isolated = self.joining.is_isolated();
        self.peers().chain([self.me]).filter(move |node| !is_isolated && self.state.is_server(*node))
    }

    /// Whether a node is neither drained, on probation nor demoted.
    pub(super) fn is_in_service(&self, node: NodeId) -> bool {
        self.state.members.get(&node).is_some_and(|member| member.standing == Standing::Active)
            && !self.sanctions.demoted().contains(&node)
    }

    fn track_servers(&mut self, now: Instant) {
        let (mut ready, mut connected) = (Vec::new(), Vec::new());
        for node in self.servers().filter(|node| self.is_in_service(*node)) {
            for (name, spec, _) in self.forwarded_endpoints() {
                let is_ready =
                    if node == self.me { self.is_ready(spec) } else { self.reports_healthy(now, node, spec) };
                if is_ready {
                    ready.push((name.clone(), node));
                }
            }
            if node != self.me && self.can_forward(now, node, self.me) {
                connected.push(node);
            }
        }
        self.forwarding.ready_since.update(ready, now);
        self.forwarding.connected_since.update(connected, now);
    }

    /// By the report of `from`.
    pub(super) fn can_forward(&self, now: Instant, from: NodeId, to: NodeId) -> bool {
        self.working_forwarder(now, from).is_some_and(|seen| seen.activity.connected.contains(&to))
    }

    fn working_forwarder(&self, now: Instant, node: NodeId) -> Option<&ForwarderSeen> {
        self.peer_table.fresh_report(now, node)?.forwarder.as_ref().filter(|seen| seen.problem.is_none())
    }

    fn track_unreachable(&mut self, now: Instant) {
        let mut unreachable = Vec::new();
        if let Some(own) = self.forwarding.forwarder.as_ref().filter(|own| own.problem.is_none()) {
            let unconnected = self.peers().filter(|node| !own.activity.connected.contains(node));
            unreachable.extend(unconnected.filter(|node| self.working_forwarder(now, *node).is_some()));
        }
        self.forwarding.unreachable_since.update(unreachable, now);
    }

    fn decide_forwarding(&self, now: Instant) -> Forwarding {
        let listed = (now >= self.forwarding.keeps_listing_until).then(|| self.listed(now));
        let mut next = Forwarding { listed, ..Forwarding::default() };
        let peers = self.servers().filter(|node| *node != self.me);
        next.table.peers = peers.map(|node| (node, self.contact(node))).collect();
        for (name, spec, forward) in self.forwarded_endpoints() {
            let mut weights = self.weights(now, name, forward.serve);
            let (admission, diverted_percent) = match forward.serve {
                Serve::One if self.awaits_start(name) && !self.joining.is_isolated() => {
                    let is_holder = self.serving().contains_key(name);
                    weights.retain(|node, _| *node != self.me && !is_holder);
                    (Admission::WithLease, 100)
                }
                Serve::One => (Admission::WithLease, 0),
                Serve::All => self.own_share(&mut weights),
            };
            for port in &spec.ports {
                let route = Route {
                    weights: weights.clone(),
                    admission,
                    proxy_port: forward.proxy_protocol.get(port).copied(),
                    visitor_connections_max: forward.visitor_connections_max,
                };
                next.table.routes.insert(*port, route);
                next.diverted_percent.insert(*port, diverted_percent);
            }
        }
        next
    }

    /// A stale report counts, because a forwarder works without its agent.
    fn forwarder_of(&self, node: NodeId) -> Option<&ForwarderSeen> {
        self.peer_table.last_report(node)?.forwarder.as_ref()
    }

    fn contact(&self, node: NodeId) -> Option<Contact> {
        let seen = self.forwarder_of(node)?;
        self.context().companion_of(node, seen.key, seen.port)
    }

    /// If no server is healthy, the holder gets the visitors for its holding page.
    fn weights(&self, now: Instant, endpoint: &Name, serve: Serve) -> BTreeMap<NodeId, u8> {
        let weight = |node: NodeId| {
            let since =
                self.forwarding.ready_since.of(&(endpoint.clone(), node)).filter(|_| serve == Serve::All)?;
            let steps = slow_start_steps(since).filter(|at| now >= *at);
            Some(steps.fold(WEIGHT_MAX / 4, |weight, _| weight + WEIGHT_MAX / 4))
        };
        let in_service = self.servers().filter(|node| self.is_in_service(*node));
        let mut weights: BTreeMap<NodeId, u8> =
            in_service.map(|node| (node, weight(node).unwrap_or(0))).collect();
        if weights.values().all(|weight| *weight == 0) {
            weights.extend(self.likely_holder(now, endpoint).map(|holder| (holder, WEIGHT_MAX)));
        }
        weights
    }

    /// This node's own promise names a new holder sooner than any report.
    fn likely_holder(&self, now: Instant, endpoint: &Name) -> Option<NodeId> {
        let promise = self.leases.all().get(endpoint).and_then(|lease| promised(lease, now));
        let claim = |node: NodeId| {
            let reported = || self.peer_table.fresh_report(now, node)?.lease(endpoint)?.holding;
            let held = if node == self.me {
                self.serving().get(endpoint).map(|serving| serving.epoch)
            } else {
                reported()
            };
            let promised = promise.filter(|(to, _)| *to == node).map(|(_, epoch)| epoch);
            Some((promised.is_some(), promised.or(held)?, node))
        };
        self.servers().filter_map(claim).max().map(|(_, _, node)| node)
    }

    /// This server's admission and diverted percentage when all serve. What it diverts should go to others, so
    /// its own weight becomes 0.
    fn own_share(&self, weights: &mut BTreeMap<NodeId, u8>) -> (Admission, u8) {
        let most = weights.values().copied().max().unwrap_or(0);
        match weights.get_mut(&self.me).map(core::mem::take) {
            // No other server is known to be better.
            Some(_) if most == 0 => (Admission::Open, 0),
            None | Some(0) => (Admission::Draining, 100),
            Some(own) if own == most => (Admission::Open, 0),
            Some(own) => {
                Mark::SlowStart.hit();
                (Admission::Open, most - own)
            }
        }
    }

    fn listed(&self, now: Instant) -> BTreeSet<IpAddr> {
        let can_receive = self.forwarding.has_working_forwarder();
        let steady = self.forwarding.connected_since.lasting(now, LISTED_AFTER).filter(|_| can_receive);
        let forwarders = steady.filter_map(|node| self.forwarder_of(*node));
        forwarders.flat_map(|seen| seen.public.iter().copied().take(ADDRESSES_MAX)).collect()
    }
}

fn slow_start_steps(ready_since: Instant) -> impl Iterator<Item = Instant> {
    (1..4).map(move |step| ready_since.after(SLOW_START_STEP.times(step)))
}
