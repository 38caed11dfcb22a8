//! When the holder hands its endpoint to a server that could serve it better, and to which.

use crate::features::database::{DatabaseSeen, Stage};
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::inventory;
use crate::lease::Readiness;
use crate::mesh::{Effect, Mesh};
use crate::report::ServiceSeen;
use crate::site::EndpointSpec;
use crate::time::Instant;
use alloc::vec::Vec;

impl Mesh {
    /// Hands over endpoints that another node could serve better, and updates the holding page.
    pub(crate) fn improve_placement(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.advance_handovers(now, out);
        let names: Vec<Name> = self.serving().keys().cloned().collect();
        for name in names {
            if let Some(to) = self.better_holder(now, &name)
                && !self.prepare_handover(now, &name, to, out)
            {
                self.with_lease(now, &name, out, |lease, view, outputs| {
                    lease.hand_over(now, view, to, outputs)
                });
            }
            self.settle_holding_page(&name, out);
        }
    }

    /// The first ready successor, if this node is not ready and not about to recover.
    fn better_holder(&self, now: Instant, name: &Name) -> Option<NodeId> {
        let (spec, plan) = self.state.endpoint(name)?;
        let has_bad_pages = |node: &NodeId| {
            self.peer_table.last_report(*node).is_some_and(|report| report.has_bad_pages(name))
        };
        let others = || {
            let seats = plan.into_iter().flat_map(|plan| &plan.seats).map(|seat| seat.node);
            let seats = seats.filter(|node| *node != self.me);
            seats.clone().filter(|node| !has_bad_pages(node)).chain(seats.filter(has_bad_pages))
        };
        let ready = |node: &NodeId| self.could_serve(now, name, spec, *node);
        let has_data = |node: &NodeId| ready(node) && self.reports_good_data(now, *node);
        let fit = |node: &NodeId| self.is_fit(now, name, spec, *node);
        let must_go = match self.readiness(name) {
            Readiness::Ready => false,
            // An application that has never worked here may be broken everywhere, and each move would stop the others too.
            Readiness::Reluctant => {
                self.has_failed(spec)
                    && (self.features.placement.has_worked(name) || !self.serves_in_part(spec))
            }
            Readiness::Never => true,
        };
        if !must_go {
            // The service is healthy here, but visitors do not arrive, or get bad data: a node without these problems takes over.
            let has_bad_data = self.has_bad_data() || (self.has_lost_primary(name) && !self.waits(name));
            let is_impaired = self.has_failed_to_route(name) || has_bad_data;
            let has_better_pages =
                |node: &NodeId| self.features.pages.are_better_on(name, *node) && !self.waits(name);
            let better = others().find(|node| (is_impaired || has_better_pages(node)) && fit(node));
            // If this server forwards, the next holder gets visitors even without a working token.
            let needs_no_token =
                |node: &NodeId| spec.forward.is_some() && (has_bad_data || has_better_pages(node));
            return better.or_else(|| others().find(|node| needs_no_token(node) && has_data(node)));
        }
        let leaving = self.readiness(name) == Readiness::Never;
        // Its application cannot reach the database while its quarantine is in force, and the takeover suspends that.
        let may_work =
            |node: &NodeId| self.state.is_quarantined(*node) && !self.state.site.databases.is_empty();
        let is_last_resort = |node: &NodeId| match self.peer_table.fresh_report(now, *node) {
            Some(_) => leaving || may_work(node),
            None => self.has_only_working_database(name, *node),
        };
        others().find(fit).or_else(|| others().find(ready)).or_else(|| others().find(is_last_resort))
    }

    /// Whether the application cannot work here for lack of a database that, by the log, serves on `node`. If the link between the two is
    /// broken, this node can neither get a copy, nor hear that the other one is ready.
    fn has_only_working_database(&self, name: &Name, node: NodeId) -> bool {
        let Some(database) = self.state.database_lacking_on(name, self.me) else { return false };
        let is_primary = self.state.databases.get(&database).is_some_and(|record| record.primary == node);
        let failures = [IncidentKind::DatabaseDown(database), IncidentKind::NodeLost(node)];
        is_primary
            && !self.state.is_quarantined(node)
            && failures.iter().all(|kind| self.state.incidents.open(kind).is_none())
    }

    fn could_serve(&self, now: Instant, name: &Name, spec: &EndpointSpec, node: NodeId) -> bool {
        let has_database = self.state.database_lacking_on(name, node).is_none()
            || self.has_taken_over_unseen(now, name, node);
        has_database
            && self.reports_healthy(now, node, spec)
            && !self.has_to_yield(now, name, node)
            && self.could_get_lease(now, node)
    }

    /// A node that can store nothing gets no entries. So only the reports of `node` tell it that the databases have moved there.
    fn has_taken_over_unseen(&self, now: Instant, name: &Name, node: NodeId) -> bool {
        let Some(report) = self.peer_table.fresh_report(now, node) else { return false };
        let has_moved = |database: &Name| {
            let Some(record) = self.state.databases.get(database) else { return true };
            let is_new_primary =
                |seen: &DatabaseSeen| seen.stage == Stage::Primary && seen.revision > record.revision;
            record.synced.contains(&node) || report.database(database).is_some_and(is_new_primary)
        };
        self.health.stores_nothing() && self.state.site.direct_databases(name).all(has_moved)
    }

    /// Whether `node` and most voters hear each other. Otherwise a handover would only stop the application here, and start it again.
    fn could_get_lease(&self, now: Instant, node: NodeId) -> bool {
        let Some(report) = self.peer_table.fresh_report(now, node) else { return false };
        let config = &self.state.config;
        let is_linked = |voter: &&NodeId| {
            **voter == node || (report.hears(**voter) && !self.reports_silence(now, **voter, node))
        };
        config.may_hold_alone(node) || config.voters.iter().filter(is_linked).count() >= config.majority()
    }

    /// Whether a peer could serve, has good data, and could lead visitors to itself.
    pub(super) fn is_fit(&self, now: Instant, name: &Name, spec: &EndpointSpec, node: NodeId) -> bool {
        self.could_serve(now, name, spec, node)
            && self.reports_good_data(now, node)
            && (!spec.driver.is_routed() || self.reports_routable(now, node, name))
    }

    /// Whether a node's fresh report shows all services of an endpoint as healthy.
    pub(crate) fn reports_healthy(&self, now: Instant, node: NodeId, spec: &EndpointSpec) -> bool {
        self.peer_table.fresh_report(now, node).is_some_and(|report| inventory::serves(report, spec))
    }

    /// Whether a service of the endpoint is down on this node, rather than being restarted.
    pub(super) fn has_failed(&self, spec: &EndpointSpec) -> bool {
        spec.services.iter().any(|name| matches!(self.health.service(name), Some(ServiceSeen::Down(_))))
    }
}
