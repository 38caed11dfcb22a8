//! The holder's two clocks for each endpoint: for how long a fault has lasted, and for how long the home has been well.

use super::WAIT_MAX;
use crate::id::Name;
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};

/// Each return that fails has stopped the application in vain.
const RETURNS_MAX: u8 = 2;
/// `docker compose up` ends before the application has started. After a deployment, a move would also bring the old code back.
const START_AFTER_WORK: Span = Span::from_ms(60_000);
/// A scan of the release can hang, as with a Docker that does not answer.
const SCAN_WAIT_MAX: Span = Span::from_ms(5_000);
/// A move would end a running cron job, such as a dump. But some of them never end.
const CRON_JOB_WAIT_MAX: Span = Span::from_ms(3_600_000);

#[derive(Debug, Default)]
pub(crate) struct OwnPlacement {
    /// Until when somebody was at work on this server; [`Instant::NEVER`] while he is.
    worked_until: Instant,
    /// Until when a scan is awaited that tells whether a deployment has caused a fault.
    scan_awaited_until: Instant,
    pub(crate) has_cron_job: bool,
    held: BTreeMap<Name, Held>,
}

#[derive(Debug, Default)]
struct Held {
    failing_since: Option<Instant>,
    /// When the work ended that may have caused the fault. Only one end after its start counts, because cron may run Compose each minute.
    first_work_ended: Option<Instant>,
    has_waited: bool,
    has_worked: bool,
    /// The jobs that have run since this server took over.
    started_jobs: BTreeSet<Name>,
    home_well_since: Option<Instant>,
    returns: u8,
}

/// How an endpoint fares on its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Works,
    /// It starts or restarts, within the time that it has for that.
    Undecided,
    Fails,
}

impl OwnPlacement {
    pub(crate) fn take_work(&mut self, now: Instant, is_under_way: bool) {
        self.worked_until = if is_under_way { Instant::NEVER } else { self.worked_until.min(now) };
    }

    /// Whether this condition begins a fault of an endpoint that has worked here.
    pub(crate) fn is_new_fault(&self, endpoint: &Name, condition: Condition) -> bool {
        let held = self.held.get(endpoint);
        condition == Condition::Fails
            && held.is_some_and(|held| held.has_worked && held.failing_since.is_none())
    }

    pub(crate) fn take_running_job(&mut self, endpoint: &Name, job: &Name) {
        if !self.has_run(endpoint, job) {
            self.held.entry(endpoint.clone()).or_default().started_jobs.insert(job.clone());
        }
    }

    /// Nobody can have stopped a job that has not run since this server took over.
    pub(crate) fn has_run(&self, endpoint: &Name, job: &Name) -> bool {
        self.held.get(endpoint).is_some_and(|held| held.started_jobs.contains(job))
    }

    pub(crate) fn await_scan(&mut self, now: Instant) {
        self.scan_awaited_until = now.after(SCAN_WAIT_MAX);
    }

    /// A deployment counts as work that has just ended. One by a webhook or by cron has no login.
    pub(crate) fn take_scan(&mut self, now: Instant, is_deployed: bool) {
        self.scan_awaited_until = Instant::ZERO;
        if is_deployed {
            self.worked_until = self.worked_until.max(now);
        }
    }

    pub(crate) fn retain(&mut self, is_held: impl Fn(&Name) -> bool) {
        self.held.retain(|name, _| is_held(name));
    }

    pub(crate) fn follow(&mut self, now: Instant, endpoint: &Name, condition: Condition, patience: Span) {
        let held = self.held.entry(endpoint.clone()).or_default();
        match condition {
            Condition::Works => (held.failing_since, held.has_worked) = (None, true),
            Condition::Undecided => {}
            Condition::Fails => _ = held.failing_since.get_or_insert(now),
        }
        let work_ended = Some(self.worked_until).filter(|at| Instant::ZERO < *at && *at <= now);
        let Some(since) = held.failing_since else {
            (held.first_work_ended, held.has_waited) = (None, false);
            return;
        };
        if held.first_work_ended.is_none_or(|at| at < since) {
            held.first_work_ended = work_ended;
        }
        let is_starting = held.first_work_ended.is_some_and(|at| now.since(at) < START_AFTER_WORK);
        let is_scanning = now < self.scan_awaited_until;
        held.has_waited =
            (now.since(since.max(self.worked_until)) >= patience && !is_starting && !is_scanning)
                || now.since(since) >= WAIT_MAX;
    }

    /// Whether a fault has had its time.
    pub(crate) fn has_waited(&self, endpoint: &Name) -> bool {
        self.held.get(endpoint).is_some_and(|held| held.has_waited)
    }

    /// Whether all has worked at some time since this server took over.
    pub(crate) fn has_worked(&self, endpoint: &Name) -> bool {
        self.held.get(endpoint).is_some_and(|held| held.has_worked)
    }

    /// Returns `true` once for each return that is to begin. None does while somebody is at work here.
    pub(crate) fn is_return_due(
        &mut self,
        now: Instant,
        endpoint: &Name,
        is_well: bool,
        after: Span,
    ) -> bool {
        let held = self.held.entry(endpoint.clone()).or_default();
        held.home_well_since = is_well.then(|| held.home_well_since.unwrap_or(now));
        let after = if self.has_cron_job { after.plus(CRON_JOB_WAIT_MAX) } else { after };
        let may_begin = held.returns < RETURNS_MAX && self.worked_until <= now;
        let is_due = held.home_well_since.take_if(|since| may_begin && now.since(*since) >= after).is_some();
        held.returns += u8::from(is_due);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Span = Span::from_ms(5_000);

    /// The first second at which `is_reached` holds.
    fn first_second(is_reached: impl Fn(&mut OwnPlacement, u64, Instant, &Name) -> bool) -> Option<u64> {
        let (mut own, www) = (OwnPlacement::default(), "www".parse().unwrap());
        (0..10_000).find(|second| {
            is_reached(&mut own, *second, Instant::ZERO.after(Span::from_ms(second * 1_000)), &www)
        })
    }

    /// For a fault that begins at second 100.
    fn end_of_wait(is_at_work: impl Fn(u64) -> bool) -> Option<u64> {
        first_second(|own, second, now, www| {
            own.take_work(now, is_at_work(second));
            own.follow(now, www, if second < 100 { Condition::Works } else { Condition::Fails }, PATIENCE);
            own.has_waited(www)
        })
    }

    #[test]
    fn an_earlier_login_takes_nothing_from_the_minute_after_the_work() {
        assert_eq!(end_of_wait(|second| second == 10), Some(105));
        assert_eq!(end_of_wait(|second| second == 49 || (101..110).contains(&second)), Some(170));
    }

    #[test]
    fn the_wait_has_a_bound_if_the_operator_stays() {
        assert_eq!(end_of_wait(|_| true), Some(100 + WAIT_MAX.as_ms() / 1_000));
    }

    #[test]
    fn a_return_waits_for_a_cron_job_but_not_for_ever() {
        for (ends_at, returns_at) in [(0, 5), (200, 200), (u64::MAX, 3_605)] {
            let due = first_second(|own, second, now, www| {
                own.has_cron_job = second < ends_at;
                own.is_return_due(now, www, true, PATIENCE)
            });
            assert_eq!(due, Some(returns_at));
        }
    }
}
