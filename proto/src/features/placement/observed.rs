//! The holder's two clocks for each endpoint: for how long a fault has lasted, and for how long the home has been well.

use super::WAIT_MAX;
use crate::id::Name;
use crate::time::{Instant, Span};
use alloc::collections::BTreeMap;

/// Each return that fails has stopped the application in vain.
const RETURNS_MAX: u8 = 2;
/// `docker compose up` ends before the application has started. After a deployment, a move would also bring the old code back.
const START_AFTER_WORK: Span = Span::from_ms(60_000);

#[derive(Debug, Default)]
pub(crate) struct OwnPlacement {
    /// Until when somebody was at work on this server; [`Instant::NEVER`] while he is.
    worked_until: Instant,
    held: BTreeMap<Name, Held>,
}

#[derive(Debug, Default)]
struct Held {
    failing_since: Option<Instant>,
    /// When the work ended that may have caused the fault. Later work does not count, because cron may run Compose each minute.
    first_work_ended: Option<Instant>,
    has_waited: bool,
    has_worked: bool,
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
        let is_recent = |at: &Instant| now.since(*at) < START_AFTER_WORK;
        held.first_work_ended =
            held.failing_since.and(held.first_work_ended.or(work_ended.filter(is_recent)));
        let is_starting = held.first_work_ended.as_ref().is_some_and(is_recent);
        held.has_waited = held.failing_since.is_some_and(|since| {
            (now.since(since.max(self.worked_until)) >= patience && !is_starting)
                || now.since(since) >= WAIT_MAX
        });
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
        let may_begin = held.returns < RETURNS_MAX && self.worked_until <= now;
        let is_due = held.home_well_since.take_if(|since| may_begin && now.since(*since) >= after).is_some();
        held.returns += u8::from(is_due);
        is_due
    }
}
