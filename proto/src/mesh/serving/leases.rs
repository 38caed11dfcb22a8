//! Drives the lease of each endpoint, and turns its outputs into effects.

use super::records::Records;
use crate::config::Confirmation;
use crate::features::jobs::LeaseEnd;
use crate::features::pages;
use crate::id::{Name, NodeId};
use crate::lease::{self, Lease, Output, Readiness, View};
use crate::mesh::reports::promised;
use crate::mesh::{Effect, Mesh, Serving, Task, Uplink, send};
use crate::message::Message;
use crate::plan::Epoch;
use crate::report::{ConfigSeen, NodeFault, ServiceSeen};
use crate::roster::Standing;
use crate::routing::{Progress, RoutingSeen};
use crate::site::{Driver, EndpointSpec};
use crate::state::State;
use crate::time::Instant;
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use core::net::{IpAddr, Ipv4Addr};

/// The leases of all endpoints, and what keeps this node from serving one.
#[derive(Debug)]
pub(crate) struct Leases {
    all: BTreeMap<Name, Lease>,
    records: Records,
    serving: BTreeMap<Name, Serving>,
    /// When the gate of each of them last opened.
    opened: BTreeMap<Name, Instant>,
    /// Since when the present voters vote.
    config_since: Instant,
    uplink: Uplink,
    driver_errors: BTreeMap<Name, String>,
    routing: BTreeMap<Name, RoutingSeen>,
}

impl Leases {
    pub(crate) const fn new(now: Instant, records: Records, uplink: Uplink) -> Self {
        Self {
            all: BTreeMap::new(),
            records,
            serving: BTreeMap::new(),
            opened: BTreeMap::new(),
            config_since: now,
            uplink,
            driver_errors: BTreeMap::new(),
            routing: BTreeMap::new(),
        }
    }

    pub(crate) const fn all(&self) -> &BTreeMap<Name, Lease> {
        &self.all
    }

    /// Since when this node has held the lease without a break, if it holds it now.
    pub(crate) fn held_since(&self, now: Instant, name: &Name) -> Option<Instant> {
        self.serving.get(name).filter(|serving| serving.until > now).and(self.opened.get(name).copied())
    }

    pub(crate) const fn records(&self) -> &Records {
        &self.records
    }

    /// This node may have promised anything under a plan up to this log index.
    pub(super) fn forget_promises(&mut self, now: Instant, index: u64) {
        self.records.forget(now, index);
    }

    pub(crate) fn follow(&mut self, now: Instant, before: &State, state: &State) {
        if state.config.index != before.config.index {
            self.config_since = now;
        }
        self.routing.retain(|name, _| state.site.endpoints.contains_key(name));
    }

    /// `None` after the driver has recovered.
    pub(crate) fn take_driver_error(&mut self, endpoint: Name, text: Option<String>) {
        match text {
            Some(text) => drop(self.driver_errors.insert(endpoint, text)),
            None => drop(self.driver_errors.remove(&endpoint)),
        }
    }

    /// Returns whether it is news.
    pub(super) fn take_routing(&mut self, seen: RoutingSeen) -> bool {
        self.routing.insert(seen.endpoint.clone(), seen.clone()) != Some(seen)
    }

    /// Whether visitors reached this node when that was last known.
    pub(super) fn is_routed(&self, name: &Name) -> bool {
        self.routing.get(name).is_some_and(|seen| matches!(seen.progress, Progress::Active { .. }))
    }

    /// Epochs are not compared, because a holder continues under later plans without routing again.
    pub(crate) fn routing_seen(&self) -> Vec<RoutingSeen> {
        let is_current =
            |seen: &&RoutingSeen| self.serving.contains_key(&seen.endpoint) == seen.epoch.is_some();
        self.routing.values().filter(is_current).cloned().collect()
    }
}

impl Mesh {
    /// Keeps exactly one lease for each endpoint of the site.
    pub(crate) fn match_leases_to_state(&mut self, now: Instant) {
        let wanted = &self.state.site.endpoints;
        self.leases.all.retain(|name, _| wanted.contains_key(name) || self.leases.serving.contains_key(name));
        self.leases.records.retain(now, |name| wanted.contains_key(name));
        for name in wanted.keys() {
            if !self.leases.all.contains_key(name) {
                let record = self.leases.records.of(name, now);
                let lease = Lease::start(self.leases.records.boot_id(), Some(&record), 0, now);
                self.leases.all.insert(name.clone(), lease);
            }
        }
    }

    /// The address of an endpoint, even if it was removed and is still served here.
    fn address_of(&self, name: &Name) -> Option<IpAddr> {
        let spec = self.state.site.endpoints.get(name);
        Some(spec.or_else(|| Some(&self.leases.serving.get(name)?.spec))?.address)
    }

    /// Until when `address` may still be served under another endpoint's name. That holder may not know of
    /// the change, but its majority shares a voter with the majority of any new holder.
    fn free_at(&self, name: &Name, address: IpAddr) -> Instant {
        let elsewhere = self
            .leases
            .records
            .promises()
            .filter(|(other, promise)| *other != name && promise.address == address);
        elsewhere.map(|(_, promise)| promise.end()).max().unwrap_or(Instant::ZERO)
    }

    /// Adopts the leases that the previous agent of this boot held. Their gates are open, and must be closed
    /// before any release is sent.
    fn adopt_held_leases(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let held_lease =
            |(name, lease): (&Name, &Lease)| Some((name.clone(), lease.holding()?, lease.held_at()?));
        let held: Vec<_> = self.leases.all.iter().filter_map(held_lease).collect();
        for (name, (epoch, until), address) in held {
            if self.leases.serving.contains_key(&name) {
                continue;
            }
            let Some(spec) = self.state.site.endpoints.get(&name).cloned() else { continue };
            if until > now && spec.address == address {
                self.forwarding.keep_listing(now);
                self.serve(now, &name, epoch, until, out);
            } else {
                // The lease has expired or the address has changed. The gate is closed in the next step.
                let spec = EndpointSpec { address, ..spec };
                self.leases.serving.insert(name, Serving { epoch, until, spec, holding_page: false });
            }
        }
    }

    pub(crate) fn tick_leases(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.tick_leases_if(now, out, |lease| lease.deadline() <= now);
    }

    fn tick_leases_if(&mut self, now: Instant, out: &mut Vec<Effect>, is_due: impl Fn(&Lease) -> bool) {
        let due = self.leases.all.iter().filter(|(_, lease)| is_due(lease));
        for name in due.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.with_lease(now, &name, out, |lease, view, outputs| lease.tick(now, view, outputs));
        }
    }

    /// Wakes the leases that were waiting to hear from a peer.
    pub(crate) fn wake_waiting_leases(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.joining.is_running() {
            self.tick_leases_if(now, out, Lease::awaits_contact);
        }
    }

    pub(crate) fn lease_message(
        &mut self,
        now: Instant,
        endpoint: &Name,
        from: NodeId,
        message: lease::Message,
        out: &mut Vec<Effect>,
    ) {
        if !self.joining.is_running() {
            return;
        }
        if matches!(message, lease::Message::Release { next, .. } if next == Some(self.me)) {
            self.take_release(endpoint);
        }
        if let lease::Message::Ask { epoch, .. } = message
            && self.is_asked_to_step_down(now, endpoint, from, epoch)
            && self.prepare_handover(now, endpoint, from, out)
        {
            // It asks until it gets the release.
            return;
        }
        self.with_lease(now, endpoint, out, |lease, view, outputs| {
            lease.receive(now, view, from, message, outputs);
        });
    }

    fn is_asked_to_step_down(&self, now: Instant, name: &Name, asker: NodeId, epoch: Epoch) -> bool {
        let is_replaced = |lease: &Lease| {
            self.view(now, &self.state, name).is_some_and(|view| lease.is_replaced_by(&view, asker, epoch))
        };
        self.leases.serving.contains_key(name) && self.leases.all.get(name).is_some_and(is_replaced)
    }

    /// The earliest time at which any lease needs the third vote.
    pub(crate) fn needs_third_vote_at(&self, now: Instant) -> Instant {
        let of = |(name, lease): (&Name, &Lease)| {
            Some(lease.needs_third_vote_at(&self.view(now, &self.state, name)?))
        };
        self.leases.all.iter().filter_map(of).min().unwrap_or(Instant::NEVER)
    }

    /// `state` is `self.state`, passed separately so that a lease can be mutated while the view is borrowed.
    fn view<'a>(&self, now: Instant, state: &'a State, name: &Name) -> Option<View<'a>> {
        let address = self.address_of(name)?;
        Some(View {
            me: self.me,
            config: &state.config,
            plan: state.plans.get(name),
            readiness: self.readiness(name),
            pair_confirmed: self.pair_confirmed(),
            third_vote: self.tiebreak.vote(now),
            heard: self.heard_a_voter(),
            address,
            free_at: self.free_at(name, address),
            length: self.lease_length(now, name),
        })
    }

    pub(super) fn with_lease(
        &mut self,
        now: Instant,
        name: &Name,
        out: &mut Vec<Effect>,
        act: impl FnOnce(&mut Lease, &View<'_>, &mut Vec<Output>),
    ) {
        let Some(view) = self.view(now, &self.state, name) else { return };
        let Some(lease) = self.leases.all.get_mut(name) else { return };
        let mut outputs = Vec::new();
        let before = (lease.highest(), lease.holding().is_some());
        // A promise that has ended counts too: once it is dropped, no timeout tells the forwarding of its end.
        let epochs = |lease: &Lease| {
            (promised(lease, now), lease.promise().is_some(), lease.holding().map(|(epoch, _)| epoch))
        };
        let epochs_before = epochs(lease);
        act(lease, &view, &mut outputs);
        self.delays.record(now, lease.take_delay());
        if epochs_before != epochs(lease) {
            self.forwarding.expedite();
        }
        if before != (lease.highest(), lease.holding().is_some()) {
            self.reporter.expedite();
        }
        for output in outputs {
            self.carry_lease(now, name, output, out);
        }
    }

    fn carry_lease(&mut self, now: Instant, name: &Name, output: Output, out: &mut Vec<Effect>) {
        match output {
            Output::Remember(record) => {
                self.leases.records.set(name, record);
                out.push(Effect::StoreRecords(self.leases.records.clone()));
            }
            Output::Send { to, message } => send(out, to, &Message::Lease(name.clone(), message)),
            Output::Open { epoch, until } => {
                self.check_takeover(name, epoch);
                self.serve(now, name, epoch, until, out);
            }
            Output::Extend { epoch, until } => {
                let Some(serving) = self.leases.serving.get_mut(name) else { return };
                (serving.epoch, serving.until) = (epoch, until);
                if !self.handovers.has(name) {
                    out.push(Effect::Extend { endpoint: name.clone(), until });
                }
                self.tell_guard(name, LeaseEnd::Moves(until), out);
            }
            Output::Close { .. } => self.stop_serving(name, out),
        }
    }

    pub(crate) fn tell_guard(&self, name: &Name, end: LeaseEnd, out: &mut Vec<Effect>) {
        if self.state.site.jobs_of(name).next().is_some() {
            out.push(Effect::TellGuard { endpoint: name.clone(), end });
        }
    }

    pub(super) fn serve(
        &mut self,
        now: Instant,
        name: &Name,
        epoch: Epoch,
        until: Instant,
        out: &mut Vec<Effect>,
    ) {
        let Some(spec) = self.state.site.endpoints.get(name).cloned() else { return };
        let serving = Serving { epoch, until, spec, holding_page: false };
        self.leases.routing.remove(name);
        self.handovers.end(name);
        self.leases.opened.insert(name.clone(), now);
        let before = self.leases.serving.insert(name.clone(), serving.clone());
        if let Some(before) = before.filter(|before| before.holding_page) {
            let spec = Box::new(before.spec);
            out.push(Effect::Task(Task::HoldingPage { endpoint: name.clone(), spec, on: false }));
        }
        out.push(Effect::Serve { endpoint: name.clone(), serving: Box::new(serving) });
        self.reporter.expedite();
        self.settle_holding_page(name, out);
    }

    pub(super) fn stop_serving(&mut self, name: &Name, out: &mut Vec<Effect>) {
        let Some(serving) = self.leases.serving.remove(name) else { return };
        self.tell_guard(name, LeaseEnd::Moves(Instant::ZERO), out);
        self.leases.opened.remove(name);
        self.leases.routing.remove(name);
        self.reporter.expedite();
        if serving.holding_page {
            let spec = Box::new(serving.spec.clone());
            out.push(Effect::Task(Task::HoldingPage { endpoint: name.clone(), spec, on: false }));
        }
        if !self.handovers.end(name) {
            out.push(Effect::StopServing { endpoint: name.clone(), serving: Box::new(serving) });
        }
    }

    /// Whether all services of an endpoint are healthy on this node.
    pub(crate) fn is_ready(&self, spec: &EndpointSpec) -> bool {
        spec.services.iter().all(|name| self.health.service(name) == Some(&ServiceSeen::Healthy))
    }

    pub(crate) fn readiness(&self, name: &Name) -> Readiness {
        let Some((spec, plan)) = self.state.endpoint(name) else { return Readiness::Never };
        let may = self
            .state
            .members
            .get(&self.me)
            .is_some_and(|member| member.role.serves() && member.standing == Standing::Active);
        let may = may && !self.sanctions.yielded().contains(name) && !self.state.is_isolated(self.me);
        let slack = |plan: &crate::plan::Plan| {
            plan.seats.iter().find(|seat| seat.node == self.me).map(|seat| seat.slack_ms)
        };
        // Never act on a plan that allows this node's gate less time to close than it needs.
        let gate_fits = plan.and_then(slack).is_none_or(|slack| slack >= self.health.gate().slack_ms);
        let able = !self.leaves(name)
            && self.trouble(name, spec).is_none()
            && self.passed_conflict_probe(name, spec);
        if !may || !gate_fits || !able {
            Readiness::Never
        } else if self.is_ready(spec)
            && !self.is_unable_to_route(name)
            && !self.has_bad_data()
            && !self.has_doubtful_data()
            && self.state.database_lacking_on(name, self.me).is_none()
            && (self.leases.serving.contains_key(name) || !pages::observed::goes_last(self.context(), name))
        {
            Readiness::Ready
        } else {
            Readiness::Reluctant
        }
    }

    /// Why this node cannot serve an endpoint, if it cannot.
    pub(crate) fn trouble(&self, name: &Name, spec: &EndpointSpec) -> Option<String> {
        let uplink = match (&self.leases.uplink, &spec.driver) {
            (Uplink::Unusable(why), Driver::Vip | Driver::Dns(_) | Driver::FloatingIp(_)) => {
                Some(why.clone())
            }
            // Peers may still be reachable over another interface than the one that visitors use.
            (Uplink::NoProbe | Uplink::ProbeFirst, Driver::Vip | Driver::Dns(_) | Driver::FloatingIp(_))
                if self.health.has_fault(NodeFault::UplinkMissing) =>
            {
                Some(NodeFault::UplinkMissing.as_str().into())
            }
            (Uplink::Unusable(_) | Uplink::NoProbe | Uplink::ProbeFirst, _) => None,
        };
        uplink.or_else(|| self.probes.trouble(name)).or_else(|| self.leases.driver_errors.get(name).cloned())
    }

    /// Whether the address conflict probe has passed or is not needed. A lease adopted from the previous
    /// agent of this boot needs none.
    fn passed_conflict_probe(&self, name: &Name, spec: &EndpointSpec) -> bool {
        let asks = self.leases.uplink == Uplink::ProbeFirst && spec.driver == Driver::Vip;
        let holds = self.leases.all.get(name).is_some_and(|lease| lease.holding().is_some());
        !asks || holds || self.probes.found_free(name, spec.address)
    }

    /// Whether the DNS service or the provider of an endpoint fails for this node.
    fn is_unable_to_route(&self, name: &Name) -> bool {
        self.leases.routing.get(name).is_some_and(|seen| matches!(seen.progress, Progress::Unable(_)))
    }

    /// The same for a holder. A check from before it was that may end late, and says nothing about the route.
    pub(super) fn has_failed_to_route(&self, name: &Name) -> bool {
        self.leases.routing.get(name).is_some_and(|seen| seen.epoch.is_some())
            && self.is_unable_to_route(name)
    }

    pub(super) fn reports_routable(&self, now: Instant, node: NodeId, name: &Name) -> bool {
        let could = |seen: &RoutingSeen| seen.endpoint == *name && seen.progress == Progress::Ready;
        self.peer_table.fresh_report(now, node).is_some_and(|report| report.routing.iter().any(could))
    }

    /// Re-evaluates every lease after a change that affects readiness. A lease has no timer for that.
    pub(crate) fn reconsider_all(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.joining.is_running() {
            return;
        }
        self.improve_placement(now, out);
        self.tick_leases_if(now, out, |_| true);
    }

    /// Whether a service of the endpoint that runs only on the holder has yet to start.
    fn is_starting(&self, spec: &EndpointSpec) -> bool {
        spec.services.iter().any(|name| {
            self.state.site.services.get(name).is_some_and(|service| service.job.is_some())
                && matches!(self.health.service(name), Some(ServiceSeen::Ailing(_)))
        })
    }

    /// While the holder waits for a fault to end, or one application works, visitors get what they would without stead.
    pub(super) fn settle_holding_page(&mut self, name: &Name, out: &mut Vec<Effect>) {
        let is_waiting = self.waits(name) && self.features.placement.has_worked(name);
        let shows_start = !(is_waiting || self.handovers.has(name) || self.awaits_start(name));
        let is_starting = |spec| shows_start && self.is_starting(spec);
        let has_answers = |spec| self.serves_in_part(spec) || self.is_answering(spec);
        let is_out = |spec| (self.has_failed(spec) || is_starting(spec)) && !has_answers(spec);
        let on = self.leases.serving.get(name).is_some_and(|serving| is_out(&serving.spec));
        let Some(serving) = self.leases.serving.get_mut(name).filter(|serving| serving.holding_page != on)
        else {
            return;
        };
        serving.holding_page = on;
        let spec = Box::new(serving.spec.clone());
        out.push(Effect::Task(Task::HoldingPage { endpoint: name.clone(), spec, on }));
    }

    /// Releases the lease of an endpoint that was removed, or whose address or driver changed.
    pub(crate) fn release_changed_endpoints(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.joining.is_running() {
            self.adopt_held_leases(now, out);
        }
        let changed = |(name, serving): (&Name, &Serving)| {
            let spec = self.state.site.endpoints.get(name);
            let same = spec.is_some_and(|spec| {
                spec.address == serving.spec.address && serving.spec.driver.keeps_holder_with(&spec.driver)
            });
            (!same).then(|| name.clone())
        };
        let changed: Vec<Name> = self.leases.serving.iter().filter_map(changed).collect();
        for name in changed {
            self.with_lease(now, &name, out, |lease, view, outputs| lease.release(now, view, outputs));
            self.stop_serving(&name, out);
        }
        for (name, spec) in &self.state.site.endpoints {
            let Some(serving) = self.leases.serving.get_mut(name).filter(|serving| serving.spec != *spec)
            else {
                continue;
            };
            serving.spec = spec.clone();
            if serving.holding_page {
                // Its text or ports may have changed.
                let spec = Box::new(spec.clone());
                out.push(Effect::Task(Task::HoldingPage { endpoint: name.clone(), spec, on: true }));
            }
        }
        self.match_leases_to_state(now);
        // A new plan or configuration may need immediate action.
        self.reconsider_all(now, out);
    }

    /// The configuration status for this node's report: the minimum over all its leases.
    pub(crate) fn config_seen(&self, now: Instant) -> ConfigSeen {
        let config = &self.state.config;
        let age_ms = now.since(self.leases.config_since).as_ms();
        let idle = ConfigSeen { index: config.index, age_ms, pair_left: config.pair != Some(self.me) };
        let said = self.leases.all.iter().map(|(name, lease)| {
            let plan = self.state.plans.get(name);
            let (me, readiness, pair_confirmed) = (self.me, Readiness::Never, false);
            let (heard, free_at) = (Instant::ZERO, Instant::ZERO);
            let address = Ipv4Addr::UNSPECIFIED.into();
            let view = View {
                me,
                config,
                plan,
                readiness,
                pair_confirmed,
                third_vote: None,
                heard,
                address,
                free_at,
                length: None,
            };
            lease.confirmation(now, &view)
        });
        said.fold(idle, |least, said| ConfigSeen {
            index: least.index.min(said.config_index),
            age_ms: least.age_ms.min(said.age_ms),
            pair_left: least.pair_left && said.pair_left,
        })
    }

    /// When any other voter was heard last.
    fn heard_a_voter(&self) -> Instant {
        let voters = self.state.config.voters.iter();
        voters.filter_map(|voter| self.peer_table.heard(*voter)).max().unwrap_or(Instant::ZERO)
    }

    /// Whether every voter has confirmed two-voter mode (rule P1).
    fn pair_confirmed(&self) -> bool {
        if self.state.config.pair != Some(self.me) {
            return false;
        }
        let said: Vec<Confirmation> =
            self.peer_table.rows().values().map(|row| row.report.confirmation()).collect();
        self.state.config.pair_confirmed(&said)
    }

    /// The endpoints that this node serves.
    #[must_use]
    pub fn serving(&self) -> &BTreeMap<Name, Serving> {
        &self.leases.serving
    }
}
