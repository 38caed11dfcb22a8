//! Lets the holder wait for a fault to end, and bring the endpoint home. See [`crate::features::placement`].

use crate::features::files;
use crate::features::jobs::spec::JobTarget;
use crate::features::placement::observed::Condition;
use crate::features::release::Comparison;
use crate::id::{Name, NodeId};
use crate::lease::Readiness;
use crate::mesh::{Effect, Mesh, Now, Task};
use crate::report::ServiceSeen;
use crate::site::EndpointSpec;
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, format, vec::Vec};

impl Mesh {
    /// While a fault has not had its time, its services are only ailing in `health`. Returns whether a wait has ended.
    pub(crate) fn wait_for_faults(
        &mut self,
        now: Instant,
        health: &mut BTreeMap<Name, ServiceSeen>,
        out: &mut Vec<Effect>,
    ) -> bool {
        let (state, held) = (self.state.clone(), Vec::from_iter(self.serving().keys().cloned()));
        self.features.placement.retain(|name| held.contains(name));
        let me = self.me;
        let first_seat = |name: &Name| Some(state.plans.get(name)?.seats.first()?.node);
        self.features.placement.retain_returns(|name| held.contains(name) || first_seat(name) == Some(me));
        let mut has_ended = false;
        for (name, spec) in state.site.endpoints.iter().filter(|(name, _)| held.contains(name)) {
            for (job, _) in state.site.jobs_of(name) {
                if self.health.checked(job) == Some(&ServiceSeen::Healthy) {
                    self.features.placement.take_running_job(name, job);
                }
            }
            let (condition, was_waiting) = (self.condition(name, spec, health), self.waits(name));
            if was_waiting
                && state.has_release(self.me)
                && self.features.placement.is_new_fault(name, condition)
            {
                self.features.placement.await_scan(now);
                let jobs = self.stoppable(name, spec);
                out.push(Effect::Task(Task::FindDeployment { jobs, had: state.release_had_by(self.me) }));
            }
            self.features.placement.follow(now, name, condition, state.patience(name).unwrap_or(Span::ZERO));
            if !self.waits(name) {
                has_ended |= was_waiting;
                continue;
            }
            // The healthy ones too, so that a failed check has no effect before it has been here.
            for service in &spec.services {
                let seen = match health.get(service).or(self.health.checked(service)) {
                    Some(ServiceSeen::Down(why)) => {
                        ServiceSeen::Ailing(bounded_text(&format!("it gets time to come back: {why}")))
                    }
                    seen => seen.cloned().unwrap_or(ServiceSeen::Unknown),
                };
                health.insert(service.clone(), seen);
            }
        }
        has_ended
    }

    /// What somebody may have stopped: the jobs that have run since the takeover, and the units of the other services.
    fn stoppable(&self, name: &Name, spec: &EndpointSpec) -> Vec<JobTarget> {
        let site = &self.state.site;
        let started = site.jobs_of(name).filter(|(job, _)| self.features.placement.has_run(name, job));
        let mut all = Vec::from_iter(started.map(|(_, target)| target.clone()));
        if site.starts_once(name) {
            all.extend(site.restarted_units(spec));
        }
        all
    }

    /// Whether this holder keeps the endpoint for now, whatever fails.
    pub(super) fn waits(&self, name: &Name) -> bool {
        self.state.patience(name).is_some() && !self.features.placement.has_waited(name)
    }

    /// Whether one of several applications works here.
    pub(super) fn serves_in_part(&self, spec: &EndpointSpec) -> bool {
        self.state
            .site
            .holder_checks(spec)
            .any(|name| self.health.service(name) == Some(&ServiceSeen::Healthy))
    }

    /// Whether visitors get an answer that the error page must not replace, although a check fails.
    pub(super) fn is_answering(&self, spec: &EndpointSpec) -> bool {
        spec.services.iter().any(|name| self.features.placement.is_answering(name))
    }

    pub(crate) fn return_home(&mut self, now: Instant, unix_ms: u64, out: &mut Vec<Effect>) {
        let state = self.state.clone();
        for (name, spec) in &state.site.endpoints {
            let Some((home, node)) = state.site.home_of(name).zip(state.home_of(name)) else { continue };
            if node == self.me || !self.serving().contains_key(name) {
                continue;
            }
            let is_well =
                self.could_return(now, name, spec, node) && state.hindrance(name, node, unix_ms).is_none();
            let after = Span::from_ms(home.after_ms.into());
            if self.features.placement.is_return_due(Now { at: now, unix_ms }, name, is_well, after) {
                self.begin_return(now, name, node, out);
            }
        }
    }

    fn condition(&self, name: &Name, spec: &EndpointSpec, health: &BTreeMap<Name, ServiceSeen>) -> Condition {
        let seen = || spec.services.iter().map(|name| health.get(name).or(self.health.checked(name)));
        if seen().any(|seen| matches!(seen, Some(ServiceSeen::Down(_))))
            || self.has_lost_primary(name)
            || self.peers().any(|peer| self.features.pages.are_better_on(name, peer))
        {
            Condition::Fails
        } else if seen().all(|seen| seen == Some(&ServiceSeen::Healthy)) {
            Condition::Works
        } else {
            Condition::Undecided
        }
    }

    fn could_return(&self, now: Instant, name: &Name, spec: &EndpointSpec, home: NodeId) -> bool {
        let is_equal = self.peer_table.fresh_report(now, home).is_some_and(|report| {
            !report.has_bad_pages(name)
                && files::observed::follows(&self.state.site, &report.files, self.me)
                && (self.state.site.release.is_none()
                    || report
                        .release()
                        .and_then(|seen| seen.comparison.as_ref())
                        .is_some_and(Comparison::is_same))
        });
        is_equal
            && self.has_shown_that_it_works(now, name, home)
            && self.readiness(name) == Readiness::Ready
            && self.is_fit(now, name, spec, home)
            && self.is_in_service(home)
    }

    /// A standby on which the application has failed looks well, because nothing runs there. Only a rehearsal shows that it is.
    fn has_shown_that_it_works(&self, now: Instant, name: &Name, home: NodeId) -> bool {
        if !self.state.rehearses(home) || !self.state.has_application_failed_on(name, home) {
            return true;
        }
        let own = self.peer_table.last_report(self.me);
        self.peer_table
            .fresh_report(now, home)
            .is_some_and(|report| self.state.has_passed_rehearsal(report, own))
    }
}
