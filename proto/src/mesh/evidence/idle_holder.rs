//! Nodes that keep an endpoint from those who could serve it: they renew its lease, and by their own reports they do not hold
//! it, or their site does not work.
//!
//! Malware may want to be like that: nobody looks at the page of a holder that nobody knows of, or that says itself that it is
//! ill. An honest node hands over within a second ([`crate::mesh::serving::leases`]):
//!
//! | an honest node | and its lease |
//! |---|---|
//! | has a service down, and another one is ready | is given to that one: the promise ends |
//! | restarts a service, or probes it anew | waits for no longer than the site says, which is added to [`WITHHELD_FOR`] |
//! | sees that nobody else is ready | goes on, and that is no charge |
//! | stands alone, in two-voter mode or under `on_quorum_loss` | has no promise of others |
//!
//! A hostile one need not ask more voters than it takes, and those are too few to demote it. So whoever finds this does not
//! only say so: it renews nothing for that node any more, for as long as a demotion lasts.
//!
//! **Invariant.** It takes this node's own promise, and each report of the holder that came in that time. Neither a holder that
//! stops reporting for a moment nor one that gives its epoch back and asks for the next one begins anew.

use crate::id::{Name, NodeId};
use crate::inventory::serves;
use crate::isolation::DEMOTED;
use crate::lease::Promise;
use crate::limits::PATIENCE;
use crate::mesh::Mesh;
use crate::service::Service;
use crate::site::EndpointSpec;
use crate::time::{Instant, Span};
use alloc::collections::BTreeMap;

/// How long a node may keep what it does not serve.
const WITHHELD_FOR: Span = Span::from_ms(30_000);
/// How long a holder may report nothing and be taken for the same as before: longer than [`super::missing_reports`] bears.
const PAUSE_MAX: Span = Span::from_ms(10_000);

/// Who keeps which endpoint, and for whom this node renews none, until when.
#[derive(Debug, Default)]
pub(crate) struct IdleHolders {
    kept: BTreeMap<Name, Kept>,
    refused: BTreeMap<Name, (NodeId, Instant)>,
}

#[derive(Clone, Copy, Debug)]
struct Kept {
    by: NodeId,
    /// When it begins to count, and when it was seen last.
    counts_from: Instant,
    seen: Instant,
}

impl Kept {
    fn counts(&self, now: Instant) -> bool {
        self.counts_from <= now && now.since(self.seen) < PATIENCE
    }
}

impl IdleHolders {
    /// A report of `by` came: whether it keeps an endpoint from others, and then for how long it may.
    fn note(&mut self, now: Instant, endpoint: &Name, by: NodeId, kept: Option<Span>) {
        let before = self.kept.get(endpoint).copied().filter(|before| before.by == by);
        match kept {
            Some(may) => {
                let goes_on = before.filter(|before| now.since(before.seen) < PAUSE_MAX);
                let counts_from = goes_on.map_or(now.after(may), |before| before.counts_from);
                self.kept.insert(endpoint.clone(), Kept { by, counts_from, seen: now });
            }
            None if before.is_some() => drop(self.kept.remove(endpoint)),
            None => {}
        }
    }

    /// Whether a node keeps any endpoint from others and has for too long, or had to be refused one for it.
    pub(crate) fn withholds(&self, now: Instant, node: NodeId) -> bool {
        let keeps = self.kept.values().any(|kept| kept.by == node && kept.counts(now));
        keeps || self.refused.values().any(|(by, until)| *by == node && now < *until)
    }

    /// A node asks for an endpoint: whether it had it for too long without serving.
    fn refuses(&mut self, now: Instant, endpoint: &Name, node: NodeId) -> bool {
        if self.kept.get(endpoint).is_some_and(|kept| kept.by == node && kept.counts(now)) {
            self.refused.insert(endpoint.clone(), (node, now.after(DEMOTED)));
        }
        self.refused.get(endpoint).is_some_and(|(by, until)| *by == node && now < *until)
    }

    pub(crate) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool) {
        self.kept.retain(|_, kept| belongs(kept.by));
        self.refused.retain(|_, (by, _)| belongs(*by));
    }
}

impl Mesh {
    /// Compares what a node just reported with what this one has promised it.
    pub(crate) fn mind_withheld(&mut self, now: Instant, by: NodeId) {
        for (name, spec) in &self.state.site.endpoints {
            let promise = self.leases.get(name).and_then(|lease| lease.promise());
            let promise = promise.filter(|promise: &&Promise| promise.to == by && promise.runs(now));
            let keeps = !self.holds_and_serves(name, spec, by) && self.another_is_ready(now, name, by);
            let kept = promise.filter(|_| keeps).map(|_| self.may_take(spec));
            self.findings.idle_holders.note(now, name, by, kept);
        }
    }

    /// Whether this node leaves an endpoint to others than the one that asks for it.
    pub(crate) fn refuses_lease(&mut self, now: Instant, endpoint: &Name, from: NodeId) -> bool {
        self.has_to_yield(now, endpoint, from)
            || (self.findings.idle_holders.refuses(now, endpoint, from)
                && self.another_is_ready(now, endpoint, from))
    }

    fn holds_and_serves(&self, endpoint: &Name, spec: &EndpointSpec, node: NodeId) -> bool {
        self.rows.get(&node).is_some_and(|row| {
            let mut leases = row.report.leases.iter();
            serves(&row.report, spec)
                && leases.any(|lease| lease.endpoint == *endpoint && lease.holding.is_some())
        })
    }

    /// How long an honest holder may be undecided about its services at most, and as long again as none is.
    fn may_take(&self, spec: &EndpointSpec) -> Span {
        let undecided = |service: &Service| {
            let probes = u64::from(service.rise) + u64::from(service.fall);
            let probing = probes * (u64::from(service.every_ms) + u64::from(service.timeout_ms));
            probing + service.restart.as_ref().map_or(0, |restart| restart.patience_ms.into())
        };
        let services = spec.services.iter().filter_map(|name| self.state.site.services.get(name));
        let longest = services.map(undecided).max().unwrap_or_default();
        Span::from_ms(longest.saturating_add(WITHHELD_FOR.as_ms()))
    }
}
