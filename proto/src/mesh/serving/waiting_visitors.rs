//! Lets new visitors wait in the forwarder while a new holder starts its application, instead of showing them the error page.
//!
//! **Invariant.** The wait begins before the lease, so that no visitor slips through. It never begins again during that lease.

use crate::features::forwarding::limits::START_AWAITED_FOR;
use crate::id::Name;
use crate::mesh::Mesh;
use crate::report::ServiceSeen;
use crate::site::EndpointSpec;
use crate::time::Instant;
use alloc::collections::BTreeSet;

impl Mesh {
    /// Returns whether that has changed for an endpoint.
    pub(crate) fn let_visitors_wait(&mut self, now: Instant) -> bool {
        let endpoints = self.state.site.endpoints.iter();
        let awaited = endpoints.filter(|(name, spec)| self.should_await_start(now, name, spec));
        let awaited = BTreeSet::from_iter(awaited.map(|(name, _)| name.clone()));
        core::mem::replace(&mut self.forwarding.awaited, awaited) != self.forwarding.awaited
    }

    pub(super) fn awaits_start(&self, endpoint: &Name) -> bool {
        self.forwarding.awaited.contains(endpoint)
    }

    fn should_await_start(&self, now: Instant, name: &Name, spec: &EndpointSpec) -> bool {
        let is_forwarded = spec.forward.is_some() && spec.arrives_at_servers() && !spec.is_served_by_all();
        let may_wait = match self.leases.held_since(now, name) {
            Some(since) => self.awaits_start(name) && now.since(since) < START_AWAITED_FOR,
            None => true,
        };
        is_forwarded
            && may_wait
            && self.state.site.starts_once(name)
            && self.forwarding.has_working_forwarder()
            && self.is_stopped(spec)
    }

    /// Of several applications, the first that works ends the wait.
    fn is_stopped(&self, spec: &EndpointSpec) -> bool {
        let site = &self.state.site;
        let is_job = |name: &&Name| site.services.get(*name).is_some_and(|service| service.job.is_some());
        let fails =
            |name| matches!(self.health.checked(name), Some(ServiceSeen::Ailing(_) | ServiceSeen::Down(_)));
        spec.services.iter().filter(is_job).any(fails) && site.holder_checks(spec).all(fails)
    }
}
