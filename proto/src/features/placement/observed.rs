//! The holder's two clocks for each endpoint: for how long a fault has lasted, and for how long the home has been well.

use super::WAIT_MAX;
use crate::id::Name;
use crate::mesh::Now;
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

/// Each return that fails has stopped the application in vain. After so many, each further one waits for [`RETURN_PAUSE_MS`].
const PROMPT_RETURNS: u8 = 2;
const RETURN_PAUSE_MS: u64 = 6 * 3_600_000;
/// `docker compose up` ends before the application has started. After a deployment, a move would also bring the old code back.
const START_AFTER_WORK: Span = Span::from_ms(60_000);
/// A stop explains a fault unless the site has worked for so long after it. A worker that has been stopped for long explains no crash.
const STOP_SHOWS_WITHIN: Span = Span::from_ms(60_000);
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
    /// The units and containers that somebody has stopped, and since when.
    stopped: BTreeMap<String, Instant>,
    stopped_databases: BTreeMap<Name, Instant>,
    /// The services that fail although something answers their visitors.
    answering: BTreeSet<Name>,
    pub(crate) has_cron_job: bool,
    held: BTreeMap<Name, Held>,
    /// They outlast the lease, which a failed return may end for a moment.
    returns: BTreeMap<Name, Returns>,
}

/// The returns that this server has begun since another one last had the endpoint.
#[derive(Debug, Default)]
struct Returns {
    count: u8,
    last_unix_ms: u64,
}

#[derive(Debug, Default)]
struct Held {
    failing_since: Option<Instant>,
    /// When the work ended that may have caused the fault. Only one end after its start counts, because cron may run Compose each minute.
    first_work_ended: Option<Instant>,
    /// When a stop last explained the fault.
    stopped_until: Instant,
    has_waited: bool,
    has_worked: bool,
    /// When all last worked. A fault may be declared much later, as after a restart of the agent.
    worked_at: Instant,
    /// The jobs that have run since this server took over.
    started_jobs: BTreeSet<Name>,
    home_well_since: Option<Instant>,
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

    pub(crate) fn take_stopped(&mut self, now: Instant, stopped: BTreeSet<String>) {
        self.stopped.retain(|name, _| stopped.contains(name));
        for name in stopped {
            self.stopped.entry(name).or_insert(now);
        }
    }

    pub(crate) fn take_stopped_database(&mut self, now: Instant, name: Name, is_stopped: bool) {
        if is_stopped {
            self.stopped_databases.entry(name).or_insert(now);
        } else {
            self.stopped_databases.remove(&name);
        }
    }

    /// When the newest of the stops began that still last.
    fn last_stop(&self) -> Option<Instant> {
        self.stopped.values().chain(self.stopped_databases.values()).max().copied()
    }

    pub(crate) fn take_answering(&mut self, service: Name, is_answering: bool) {
        if is_answering {
            self.answering.insert(service);
        } else {
            self.answering.remove(&service);
        }
    }

    /// Whether the error page would hide an answer of this service.
    pub(crate) fn is_answering(&self, service: &Name) -> bool {
        self.answering.contains(service)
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

    pub(crate) fn retain_returns(&mut self, is_planned_here: impl Fn(&Name) -> bool) {
        self.returns.retain(|name, _| is_planned_here(name));
    }

    pub(crate) fn follow(&mut self, now: Instant, endpoint: &Name, condition: Condition, patience: Span) {
        let last_stop = self.last_stop();
        let held = self.held.entry(endpoint.clone()).or_default();
        match condition {
            Condition::Works => {
                held.failing_since = None;
                held.has_worked = true;
                held.worked_at = now;
            }
            Condition::Undecided => {}
            Condition::Fails => _ = held.failing_since.get_or_insert(now),
        }
        let Some(since) = held.failing_since else {
            held.first_work_ended = None;
            held.stopped_until = Instant::ZERO;
            held.has_waited = false;
            return;
        };
        let is_stopped = last_stop.is_some_and(|at| held.worked_at.since(at) <= STOP_SHOWS_WITHIN);
        if is_stopped {
            held.stopped_until = now;
        }
        let worked_until = if is_stopped { Instant::NEVER } else { self.worked_until };
        if held.first_work_ended.is_none_or(|at| at < since) {
            held.first_work_ended = Some(worked_until).filter(|at| Instant::ZERO < *at && *at <= now);
        }
        let is_within_start = |ended: Instant| Instant::ZERO < ended && now.since(ended) < START_AFTER_WORK;
        let is_starting =
            held.first_work_ended.is_some_and(is_within_start) || is_within_start(held.stopped_until);
        let is_scanning = now < self.scan_awaited_until;
        let has_had_patience = now.since(since.max(worked_until)) >= patience;
        held.has_waited = (has_had_patience && !is_starting && !is_scanning) || now.since(since) >= WAIT_MAX;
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
        Now { at: now, unix_ms }: Now,
        endpoint: &Name,
        is_well: bool,
        after: Span,
    ) -> bool {
        // A move would start what somebody has just stopped.
        let has_new_stop = self.last_stop().is_some_and(|at| now.since(at) < WAIT_MAX);
        let held = self.held.entry(endpoint.clone()).or_default();
        held.home_well_since = is_well.then(|| held.home_well_since.unwrap_or(now));
        let after = if self.has_cron_job { after.plus(CRON_JOB_WAIT_MAX) } else { after };
        let returns = self.returns.entry(endpoint.clone()).or_default();
        let is_paused =
            returns.count >= PROMPT_RETURNS && unix_ms.abs_diff(returns.last_unix_ms) < RETURN_PAUSE_MS;
        let may_begin = self.worked_until <= now && !has_new_stop && !is_paused;
        let is_due = held.home_well_since.take_if(|since| may_begin && now.since(*since) >= after).is_some();
        if is_due {
            returns.count = returns.count.saturating_add(1);
            returns.last_unix_ms = unix_ms;
        }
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

    /// For a fault that begins at second 100, while nobody is logged in.
    fn end_of_wait_with_stop(seconds: core::ops::Range<u64>) -> Option<u64> {
        first_second(|own, second, now, www| {
            own.take_stopped_database(now, "db".parse().unwrap(), seconds.contains(&second));
            own.follow(now, www, if second < 100 { Condition::Works } else { Condition::Fails }, PATIENCE);
            own.has_waited(www)
        })
    }

    #[test]
    fn a_stop_is_work_up_to_the_bound_and_the_start_after_it_gets_a_minute() {
        assert_eq!(end_of_wait_with_stop(99..400), Some(459));
        assert_eq!(end_of_wait_with_stop(102..u64::MAX), Some(100 + WAIT_MAX.as_ms() / 1_000));
    }

    #[test]
    fn a_job_that_was_stopped_long_ago_excuses_no_crash() {
        assert_eq!(end_of_wait_with_stop(10..u64::MAX), Some(105));
    }

    #[test]
    fn a_return_starts_nothing_that_somebody_has_just_stopped() {
        let due = first_second(|own, second, now, www| {
            own.take_stopped(now, (second < 300).then(|| "worker".into()).into_iter().collect());
            own.is_return_due(Now { at: now, unix_ms: 0 }, www, true, PATIENCE)
        });
        assert_eq!(due, Some(300));
    }

    #[test]
    fn returns_that_fail_are_tried_again_after_hours() {
        let (mut own, www) = (OwnPlacement::default(), "www".parse().unwrap());
        let is_due = |second: &u64| {
            let unix_ms = second * 1_000;
            own.is_return_due(
                Now { at: Instant::ZERO.after(Span::from_ms(unix_ms)), unix_ms },
                &www,
                true,
                PATIENCE,
            )
        };
        assert_eq!(alloc::vec::Vec::from_iter((0..30_000).filter(is_due)), [5, 11, 21_611]);
    }

    #[test]
    fn a_return_waits_for_a_cron_job_but_not_for_ever() {
        for (ends_at, returns_at) in [(0, 5), (200, 200), (u64::MAX, 3_605)] {
            let due = first_second(|own, second, now, www| {
                own.has_cron_job = second < ends_at;
                own.is_return_due(Now { at: now, unix_ms: 0 }, www, true, PATIENCE)
            });
            assert_eq!(due, Some(returns_at));
        }
    }
}
