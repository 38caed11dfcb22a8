//! Detects a holder that is not serving: it renews its lease although another node is ready, while it reports
//! that it does not hold the endpoint or that its services fail.
//!
//! A compromised node could hide this way, because peers check only the pages of a holder that claims to be
//! healthy. An honest node hands over within a second ([`crate::mesh::serving::leases`]):
//!
//! | an honest node | its lease |
//! |---|---|
//! | has a service down, and another node is ready | is handed over, which ends the promise |
//! | starts, restarts or rechecks a service, or sends its last changes | is kept as long as the site allows, which is added to [`IDLE_MAX`] |
//! | sees no other ready node | is kept, and this is not evidence |
//! | serves alone, in two-voter mode or under `on_quorum_loss` | has no promises from peers |
//!
//! A hostile holder can ask only as many voters as a lease needs, and those are too few to demote it. A node
//! that detects this therefore also refuses to renew that lease, for the length of a demotion.
//!
//! **Invariant.** Detection needs this node's own promise, and every report from the holder during that time.
//! Neither a short pause in its reports nor a switch to the next epoch resets the timer.

use crate::features::files::handover::{CALL_OFF_SINCE, ORDERED_SEND_MAX, SEND_MAX, STORE_SAVES_WITHIN};
use crate::features::files::spec::FilesKind;
use crate::features::jobs::observed::STEADY_START_WITHIN;
use crate::features::jobs::permits::FINISH_MAX;
use crate::features::placement::WAIT_MAX;
use crate::id::{Name, NodeId};
use crate::inventory::serves;
use crate::isolation::DEMOTED;
use crate::lease::Promise;
use crate::limits::PATIENCE;
use crate::mesh::Mesh;
use crate::report::ServiceSeen;
use crate::roster::Standing;
use crate::service::Service;
use crate::site::EndpointSpec;
use crate::time::{Instant, Span};
use alloc::collections::BTreeMap;

/// How long a node may hold a lease without serving.
const IDLE_MAX: Span = Span::from_ms(30_000);
/// The longest pause in reports that does not reset the timer. Longer than [`super::missing_reports`]
/// tolerates.
const PAUSE_MAX: Span = Span::from_ms(10_000);

/// By endpoint: the holder that is not serving, and the node whose renewals are refused until the given time.
#[derive(Debug, Default)]
pub(crate) struct IdleHolders {
    kept: BTreeMap<Name, Kept>,
    refused: BTreeMap<Name, (NodeId, Instant)>,
}

#[derive(Clone, Copy, Debug)]
struct Kept {
    by: NodeId,
    since: Instant,
    /// When the grace period ends. It grows if this node hears late of a planned move.
    counts_from: Instant,
    seen: Instant,
}

impl Kept {
    fn counts(&self, now: Instant) -> bool {
        self.counts_from <= now && now.since(self.seen) < PATIENCE
    }
}

impl IdleHolders {
    /// Records a report from `by`. `kept` is the grace period if it holds the lease without serving.
    fn note(&mut self, now: Instant, endpoint: &Name, by: NodeId, kept: Option<Span>) {
        let before = self.kept.get(endpoint).copied().filter(|before| before.by == by);
        match kept {
            Some(may) => {
                let goes_on = before.filter(|before| now.since(before.seen) < PAUSE_MAX);
                let (since, end) = goes_on.map_or((now, now), |before| (before.since, before.counts_from));
                let counts_from = end.max(since.after(may));
                self.kept.insert(endpoint.clone(), Kept { by, since, counts_from, seen: now });
            }
            None if before.is_some() => drop(self.kept.remove(endpoint)),
            None => {}
        }
    }

    /// Whether a node has held any lease too long without serving, or is being refused for that reason.
    pub(crate) fn is_idle(&self, now: Instant, node: NodeId) -> bool {
        let keeps = self.kept.values().any(|kept| kept.by == node && kept.counts(now));
        keeps || self.refused.values().any(|(by, until)| *by == node && now < *until)
    }

    /// Whether to refuse a lease request because the node held the lease too long without serving.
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
    /// Compares the latest report of `by` with this node's promises to it.
    pub(crate) fn check_idle_holder(&mut self, now: Instant, by: NodeId) {
        for (name, spec) in &self.state.site.endpoints {
            let promise = self.leases.all().get(name).and_then(|lease| lease.promise());
            let promise = promise.filter(|promise: &&Promise| promise.to == by && promise.runs(now));
            let keeps = || !self.holds_and_serves(name, spec, by) && self.another_is_ready(now, name, by);
            let kept = promise.filter(|_| keeps()).map(|promise| self.grace_period(name, spec, promise));
            self.findings.idle_holders.note(now, name, by, kept);
        }
    }

    /// Whether to ignore a lease request so that another node can take over.
    pub(crate) fn refuses_lease(&mut self, now: Instant, endpoint: &Name, from: NodeId) -> bool {
        self.has_to_yield(now, endpoint, from)
            || (self.findings.idle_holders.refuses(now, endpoint, from)
                && self.another_is_ready(now, endpoint, from))
    }

    fn holds_and_serves(&self, endpoint: &Name, spec: &EndpointSpec, node: NodeId) -> bool {
        let Some(report) = self.peer_table.rows().get(&node).map(|row| &row.report) else { return false };
        let works = |name: &Name| {
            report.services.iter().any(|(of, seen)| of == name && *seen == ServiceSeen::Healthy)
        };
        (serves(report, spec) || self.state.site.holder_checks(spec).any(works)) && report.holds(endpoint)
    }

    /// The grace period: the longest that health checks, starts and the sending of data can take, plus [`IDLE_MAX`].
    fn grace_period(&self, endpoint: &Name, spec: &EndpointSpec, promise: &Promise) -> Span {
        let undecided = |service: &Service| {
            let probes = u64::from(service.rise) + u64::from(service.fall);
            let probing = probes * (u64::from(service.every_ms) + u64::from(service.timeout_ms));
            let starting = if service.job.is_some() { STEADY_START_WITHIN.as_ms() } else { 0 };
            probing + starting + service.restart.as_ref().map_or(0, |restart| restart.patience_ms.into())
        };
        let services = spec.services.iter().filter_map(|name| self.state.site.services.get(name));
        let longest = services.map(undecided).max().unwrap_or_default();
        let waiting = self.state.patience(endpoint).map_or(0, |_| WAIT_MAX.as_ms());
        Span::from_ms(
            longest.saturating_add(waiting + self.handover_ms(endpoint, promise) + IDLE_MAX.as_ms()),
        )
    }

    /// Only an operator's order or the way home lets a holder take minutes.
    fn handover_ms(&self, endpoint: &Name, promise: &Promise) -> u64 {
        let (state, files) = (&self.state, &self.state.site.files);
        let is_ordered = state.plans.get(endpoint).is_some_and(|plan| promise.epoch.plan < plan.origin());
        let is_drained =
            state.members.get(&promise.to).is_some_and(|node| node.standing == Standing::Drained);
        let is_away = state.home_of(endpoint).is_some_and(|home| home != promise.to);
        if (is_ordered || is_drained || is_away) && !files.is_empty() && state.version >= CALL_OFF_SINCE {
            FINISH_MAX.as_ms() + ORDERED_SEND_MAX.as_ms()
        } else if files.values().any(|spec| matches!(spec.kind, FilesKind::Redis { .. })) {
            STORE_SAVES_WITHIN.as_ms() + SEND_MAX.as_ms()
        } else {
            state.site.files_written_by(endpoint).next().map_or(0, |_| SEND_MAX.as_ms())
        }
    }
}
