//! The jobs in the core: what their permits depend on, and the health of a service that need not run.

use super::cron_gap::CronWatch;
use super::permits::{Order, OtherJobs, Permit, Permits, Role};
use super::spec::JobTarget;
use super::{JobsSeen, SINCE};
use crate::id::{Name, NodeId};
use crate::isolation::Place;
use crate::liveness::Row;
use crate::mesh::Context;
use crate::report::{Report, ServiceSeen, serves};
use crate::rules::Rules;
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String};

/// From the takeover on. A service that has not started by then is down.
const START_WITHIN: Span = Span::from_ms(75_000);
/// The same while no job has ended. A move would kill a slow start, and the next server might need as long.
pub(crate) const STEADY_START_WITHIN: Span = Span::from_ms(300_000);
/// An earlier success may still be that of the last run.
const STARTED_AFTER: Span = Span::from_ms(10_000);
/// An application that has failed here is not tried again for this long. Otherwise one that fails everywhere would move all the time.
const FAILURE_COUNTS_FOR: Span = Span::from_ms(300_000);
/// Without rehearsals, it is tried again once it has worked elsewhere for so long: it does not fail everywhere.
const WORKS_ELSEWHERE_FOR: Span = Span::from_ms(20_000);
/// A server whose last report is so much older than a lease may have started a guard since that freezes nothing.
const FREEZE_COUNTS_FOR: Span = Span::from_ms(10_000);

/// This server's lease of one endpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tenure {
    /// Without a break.
    pub(crate) since: Instant,
    /// Whether it is handing the endpoint over.
    pub(crate) is_leaving: bool,
    /// Whether its jobs may then take their time to stop.
    pub(crate) may_finish: bool,
    pub(crate) is_data_writable: bool,
}

#[derive(Debug, Default)]
pub(crate) struct OwnJobs {
    endpoints: BTreeMap<Name, EndpointJobs>,
    /// The last orders.
    orders: BTreeMap<Name, Order>,
    /// When each server was last a member. A removed one may still run jobs.
    servers: BTreeMap<NodeId, Instant>,
}

#[derive(Debug)]
struct EndpointJobs {
    permits: Permits,
    /// With the first report in which this server had that lease.
    tenure: Option<(Tenure, Place)>,
    /// `None` until the server has looked.
    problems: Option<BTreeMap<Name, String>>,
    /// The services that have worked in this tenure.
    started: BTreeSet<Name>,
    /// The first run of each job in this tenure, and whether one of them has ended.
    first_runs: BTreeMap<Name, String>,
    has_ended: bool,
    freezes: bool,
    failed: BTreeMap<Name, (Instant, String)>,
    /// When no other server last served the endpoint with healthy services.
    unserved_at: Instant,
    cron: CronWatch,
}

impl OwnJobs {
    /// Runs just before the report `next` is made. Returns the orders if they have changed.
    pub(crate) fn run(
        &mut self,
        context: Context<'_>,
        now: Instant,
        next: Place,
        tenures: &BTreeMap<Name, Tenure>,
    ) -> Option<BTreeMap<Name, Order>> {
        let Context { me, state, .. } = context;
        let is_on = state.version >= SINCE && state.is_server(me);
        self.endpoints.retain(|name, _| is_on && state.site.endpoints.contains_key(name));
        let others = state.members.values().filter(|member| member.role.serves() && member.id != me);
        self.servers.extend(others.map(|member| (member.id, now)));
        self.servers.retain(|_, seen_at| now.since(*seen_at) < super::permits::SUCCESSOR_WAITS);
        let mut orders = BTreeMap::new();
        for name in state.site.endpoints.keys().filter(|_| is_on) {
            let jobs = self.endpoints.entry(name.clone()).or_insert_with(EndpointJobs::new);
            jobs.follow(tenures.get(name).copied(), next);
            let role = match jobs.tenure {
                Some((Tenure { since, is_leaving: false, is_data_writable, .. }, first)) => {
                    let others = jobs_on_all(context, &self.servers, name, (since, first));
                    Role::Holder { since, others, is_data_writable }
                }
                Some((Tenure { may_finish: true, .. }, _)) => Role::Finishing,
                None if is_expected(context, now, name) => Role::Expected,
                Some(_) | None => Role::Standby,
            };
            let mut order = jobs.permits.decide(now, role);
            order.cron_gap = jobs.cron.run(context, now, name, order.permit);
            orders.insert(name.clone(), order);
        }
        (orders != self.orders).then(|| {
            self.orders.clone_from(&orders);
            orders
        })
    }

    /// When [`Self::run`] would first start jobs that wait only for those of other servers.
    pub(crate) fn next_start(&self, context: Context<'_>) -> Instant {
        let start = |(name, order): (&Name, &Order)| {
            let (Tenure { since, is_leaving, is_data_writable, .. }, first) =
                self.endpoints.get(name)?.tenure?;
            context.state.site.jobs_of(name).next()?;
            let waits = order.permit == Permit::Wait && is_data_writable && !is_leaving;
            waits.then(|| since.after(jobs_on_all(context, &self.servers, name, (since, first)).wait()))
        };
        self.orders.iter().filter_map(start).min().unwrap_or(Instant::NEVER)
    }

    /// Whether this report tells of a new holder, whose jobs wait for this server's answer.
    pub(crate) fn must_answer(&self, context: Context<'_>, report: &Report) -> bool {
        let before = context.peer_table.last_report(report.from);
        let is_new = |name: &&Name| report.holds(name) && !before.is_some_and(|before| before.holds(name));
        self.endpoints.keys().filter(is_new).any(|name| context.state.site.jobs_of(name).next().is_some())
    }

    pub(crate) fn take(&mut self, endpoint: &Name, seen: JobsSeen) {
        if let Some(jobs) = self.endpoints.get_mut(endpoint) {
            jobs.permits.take(&seen);
            (jobs.problems, jobs.freezes) = (Some(seen.problems), seen.freezes);
            let order = self.orders.get(endpoint);
            if order
                .is_some_and(|order| order.serial == seen.serial && matches!(order.permit, Permit::Run(_)))
            {
                jobs.has_ended |= jobs.first_runs.iter().any(|(name, run)| seen.runs.get(name) != Some(run));
                jobs.first_runs.extend(seen.runs);
            }
        }
    }

    /// The application has passed a rehearsal here, or is being replaced.
    pub(crate) fn forget_failures(&mut self) {
        for jobs in self.endpoints.values_mut() {
            jobs.failed.clear();
        }
    }

    /// The endpoints of which this server runs no job.
    pub(crate) fn idle(&self, now: Instant) -> BTreeSet<Name> {
        self.endpoints
            .iter()
            .filter(|(_, jobs)| jobs.permits.is_idle(now))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The endpoints whose jobs are frozen when the lease ends.
    pub(crate) fn freezing(&self) -> impl Iterator<Item = &Name> {
        self.endpoints.iter().filter(|(_, jobs)| jobs.freezes).map(|(name, _)| name)
    }

    /// It follows [`Self::run`].
    pub(crate) fn may_thaw(&self, now: Instant, endpoint: &Name) -> bool {
        self.endpoints.get(endpoint).is_some_and(|jobs| jobs.permits.may_thaw(now))
    }

    /// The health of each job, in place of the result of its check. On a standby it tells whether the job could start.
    pub(crate) fn health<'a>(
        &mut self,
        context: Context<'_>,
        now: Instant,
        checked: impl Fn(&Name) -> Option<&'a ServiceSeen>,
    ) -> BTreeMap<Name, ServiceSeen> {
        let (site, mut all) = (&context.state.site, BTreeMap::new());
        for (endpoint, jobs) in &mut self.endpoints {
            let has_permit =
                self.orders.get(endpoint).is_some_and(|order| matches!(order.permit, Permit::Run(_)));
            let is_needed =
                |name| site.endpoints.get(endpoint).is_some_and(|spec| spec.services.contains(name));
            if !works_elsewhere(context, now, endpoint) || site.rehearses() {
                jobs.unserved_at = now;
            }
            let may_fail_everywhere = now.since(jobs.unserved_at) < WORKS_ELSEWHERE_FOR;
            jobs.failed.retain(|name, (at, _)| {
                may_fail_everywhere && now.since(*at) < FAILURE_COUNTS_FOR && site.services.contains_key(name)
            });
            // An application that had no permit or no database has not failed by itself.
            let had_its_chance = has_permit && jobs.tenure.is_some_and(|(tenure, _)| tenure.is_data_writable);
            for (name, target) in site.holder_services(endpoint) {
                let seen = match jobs.tenure {
                    Some((tenure, _)) => {
                        jobs.on_holder(now, (name, target), tenure, has_permit, checked(name))
                    }
                    None => jobs.on_standby(name),
                };
                if let ServiceSeen::Down(why) = &seen
                    && had_its_chance
                    && is_needed(name)
                {
                    jobs.failed.insert(name.clone(), (now, why.clone()));
                }
                all.insert(name.clone(), seen);
            }
        }
        all
    }
}

impl EndpointJobs {
    const fn new() -> Self {
        Self {
            permits: Permits::new(Rules::SOUND),
            tenure: None,
            problems: None,
            started: BTreeSet::new(),
            first_runs: BTreeMap::new(),
            has_ended: false,
            freezes: false,
            failed: BTreeMap::new(),
            unserved_at: Instant::ZERO,
            cron: CronWatch::new(),
        }
    }

    fn follow(&mut self, tenure: Option<Tenure>, next: Place) {
        let same =
            self.tenure.filter(|(before, _)| tenure.is_some_and(|tenure| tenure.since == before.since));
        if same.is_none() {
            self.started.clear();
            self.first_runs.clear();
            self.has_ended = false;
        }
        self.tenure = tenure.map(|tenure| (tenure, same.map_or(next, |(_, first)| first)));
    }

    fn on_holder(
        &mut self,
        now: Instant,
        (name, target): (&Name, &JobTarget),
        tenure: Tenure,
        has_permit: bool,
        checked: Option<&ServiceSeen>,
    ) -> ServiceSeen {
        let held_for = now.since(tenure.since);
        let has_begun = if *target == JobTarget::Check {
            !self.first_runs.is_empty()
        } else {
            self.first_runs.contains_key(name)
        };
        // A handover that was given up starts a failed application once more. That is no slow start.
        let is_steady = has_begun && !self.has_ended && !self.failed.contains_key(name);
        let start_within = if is_steady { STEADY_START_WITHIN } else { START_WITHIN };
        match checked {
            None | Some(ServiceSeen::Unknown) => ServiceSeen::Unknown,
            Some(ServiceSeen::Healthy) => {
                self.started.extend((held_for >= STARTED_AFTER).then(|| name.clone()));
                self.failed.remove(name);
                ServiceSeen::Healthy
            }
            Some(_) if tenure.is_leaving && !self.failed.contains_key(name) => {
                ServiceSeen::Ailing("it stops for a handover".into())
            }
            Some(ServiceSeen::Ailing(why) | ServiceSeen::Down(why)) => {
                let why = match (has_permit, tenure.is_data_writable) {
                    _ if tenure.is_leaving => why,
                    (true, _) => why,
                    (false, true) => "it waits until it has stopped on the other servers",
                    (false, false) => "it waits for its database",
                };
                match self.problem(name) {
                    Some(problem) => ServiceSeen::Down(problem),
                    None if self.started.contains(name) || held_for >= start_within => {
                        ServiceSeen::Down(why.into())
                    }
                    None => ServiceSeen::Ailing(bounded_text(&format!("it has not started yet: {why}"))),
                }
            }
        }
    }

    fn on_standby(&self, name: &Name) -> ServiceSeen {
        let failure =
            self.failed.get(name).map(|(_, why)| bounded_text(&format!("when it last ran here: {why}")));
        match self.problem(name).or(failure) {
            Some(why) => ServiceSeen::Down(why),
            None if self.problems.is_some() => ServiceSeen::Healthy,
            None => ServiceSeen::Unknown,
        }
    }

    fn problem(&self, name: &Name) -> Option<String> {
        self.problems.as_ref()?.get(name).cloned()
    }
}

/// The least that is known of one of these servers.
fn jobs_on_all(
    context: Context<'_>,
    servers: &BTreeMap<NodeId, Instant>,
    endpoint: &Name,
    lease: (Instant, Place),
) -> OtherJobs {
    servers.keys().map(|node| jobs_on(context, *node, endpoint, lease)).min().unwrap_or(OtherJobs::Idle)
}

/// `first` is this server's first report with the lease. A node that was idle when it had that one proves the order without a clock.
fn jobs_on(
    context: Context<'_>,
    node: NodeId,
    endpoint: &Name,
    (since, first): (Instant, Place),
) -> OtherJobs {
    let Some(Row { received, report, .. }) = context.peer_table.rows().get(&node) else {
        return OtherJobs::Unknown;
    };
    let head = report.reach_of(context.me).and_then(|reach| reach.head.as_ref());
    if report.idle.contains(endpoint) && head.is_some_and(|head| head.at >= first) {
        OtherJobs::Idle
    } else if report.freezes.contains(endpoint)
        && context.state.freezes_jobs(endpoint)
        && since.since(*received) < FREEZE_COUNTS_FOR
    {
        OtherJobs::Freeze
    } else {
        OtherJobs::Unknown
    }
}

fn works_elsewhere(context: Context<'_>, now: Instant, endpoint: &Name) -> bool {
    let Some(spec) = context.state.site.endpoints.get(endpoint) else { return false };
    let mut reports = context.peers().filter_map(|node| context.peer_table.fresh_report(now, node));
    reports.any(|report| report.holds(endpoint) && serves(report, spec))
}

/// Before the first plan, an application that runs is left alone on all servers.
fn is_expected(context: Context<'_>, now: Instant, endpoint: &Name) -> bool {
    let first = context.state.plans.get(endpoint).and_then(|plan| plan.seats.first());
    let holds =
        |node| context.peer_table.fresh_report(now, node).is_some_and(|report| report.holds(endpoint));
    first.is_none_or(|seat| seat.node == context.me) && !context.peers().any(holds)
}
