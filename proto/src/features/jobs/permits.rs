//! When the jobs of one endpoint may run on this server.
//!
//! **Why two servers never run them at once.** A permit names an instant at which its server held the lease, so it precedes the lease of
//! any successor. The jobs are dead [`SUCCESSOR_WAITS`] after that instant. A holder gets a permit only if
//!
//! 1. it has held the lease for that long without a break; or
//! 2. every other server has reported, during this lease, that it is idle; or
//! 3. its own last permit is still valid. Since then it has not reported that it is idle, and no other server can have waited long enough.
//!
//! **A shorter wait.** A server may report that it *freezes* its jobs: they stand still [`FROZEN_WITHIN`] after its lease has ended, whatever
//! permit they have. Such a server is waited for only so long. Its own next lease thaws them by rule 1 or 2, or if it begins
//! before anybody can have waited so long.
//!
//! A Redis whose files are copied is the exception: it is asked to stop, and left to save. It accepts no command meanwhile.

use super::{CronGap, JobsSeen};
use crate::rules::{Rule, Rules};
use crate::time::{Instant, Span};

/// How long a permit is valid. A restart of the agent takes less.
pub const VALID_FOR: Span = Span::from_ms(5_000);
/// systemd ends a guard that has been frozen for this long, and stops its jobs.
pub const WATCHDOG: Span = Span::from_ms(3_000);
/// The time between SIGTERM and SIGKILL.
pub const KILL_AFTER: Span = Span::from_ms(5_000);
/// The sum of these three, and two seconds for a slow server.
pub const SUCCESSOR_WAITS: Span = Span::from_ms(15_000);
/// systemd ends a guard that has not frozen the jobs so long after the lease, and freezes them.
pub const FREEZE_WATCHDOG: Span = Span::from_ms(1_000);
/// That, and a second for systemd.
pub const FROZEN_WITHIN: Span = Span::from_ms(2_000);
/// How long jobs may take to stop in a planned move, and Redis at any time.
pub const FINISH_MAX: Span = Span::from_ms(300_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permit {
    /// This server held the lease at that instant.
    Run(Instant),
    /// The same, but start nothing, and let what runs end in its own time.
    Finish(Instant),
    /// Start nothing, and let the last permit expire.
    Wait,
    /// Revoke the permit, and stop whatever runs.
    Stop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// Rises whenever the kind of permit changes.
    pub serial: u64,
    pub permit: Permit,
    /// That of the last move to this server.
    pub cron_gap: Option<CronGap>,
}

/// What a holder knows of the jobs on another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OtherJobs {
    Unknown,
    /// It has reported that it freezes them.
    Freeze,
    /// It has reported that it is idle, after it had heard of this lease.
    Idle,
}

/// This server's part in the endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Holder {
        /// It has held the lease without a break since then.
        since: Instant,
        /// The least that is known of another server.
        others: OtherJobs,
        is_data_writable: bool,
    },
    /// It holds the lease until its jobs have ended.
    Finishing,
    /// Nobody else is known to hold it, and the plan names this server.
    Expected,
    Standby,
}

#[derive(Clone, Debug)]
pub struct Permits {
    rules: Rules,
    order: Order,
    /// The last permit, unless it was revoked.
    last: Option<Instant>,
    /// Whether the previous agent's permit may still be taken up.
    may_inherit: bool,
    /// The last order after which the server was found idle.
    idle_after: Option<u64>,
    /// The last instant at which this server held the lease, and no other could run jobs.
    alone_at: Option<Instant>,
}

impl OtherJobs {
    /// From the start of a lease until none of them runs.
    pub(super) const fn wait(self) -> Span {
        match self {
            Self::Unknown => SUCCESSOR_WAITS,
            Self::Freeze => FROZEN_WITHIN,
            Self::Idle => Span::ZERO,
        }
    }
}

impl Permits {
    #[must_use]
    pub const fn new(rules: Rules) -> Self {
        let order = Order { serial: 0, permit: Permit::Wait, cron_gap: None };
        Self { rules, order, last: None, may_inherit: true, idle_after: None, alone_at: None }
    }

    pub fn decide(&mut self, now: Instant, role: Role) -> Order {
        let permit = match role {
            Role::Holder { since, others, is_data_writable } => {
                let has_waited = now.since(since) >= others.wait() || !self.rules.has(Rule::JobsWait);
                let may_start = has_waited && is_data_writable;
                let is_still_alone = self.alone_at.is_some_and(|at| now.since(at) < FROZEN_WITHIN);
                if may_start || is_still_alone || !self.rules.has(Rule::JobsThaw) {
                    self.alone_at = Some(now);
                }
                if may_start || self.has_valid_permit(now) { Permit::Run(now) } else { Permit::Wait }
            }
            Role::Finishing if self.has_valid_permit(now) && self.idle_after != Some(self.order.serial) => {
                Permit::Finish(now)
            }
            Role::Expected => Permit::Wait,
            Role::Finishing | Role::Standby => Permit::Stop,
        };
        match permit {
            Permit::Run(at) | Permit::Finish(at) => (self.last, self.may_inherit) = (Some(at), false),
            Permit::Stop => (self.last, self.alone_at, self.may_inherit) = (None, None, false),
            Permit::Wait => {}
        }
        let is_new = core::mem::discriminant(&permit) != core::mem::discriminant(&self.order.permit);
        self.order = Order { serial: self.order.serial + u64::from(is_new), permit, cron_gap: None };
        self.order
    }

    /// Whether frozen jobs may go on. It follows [`Self::decide`].
    #[must_use]
    pub fn may_thaw(&self, now: Instant) -> bool {
        self.alone_at == Some(now) && self.order.permit == Permit::Run(now)
    }

    pub fn take(&mut self, seen: &JobsSeen) {
        if core::mem::take(&mut self.may_inherit) {
            self.last = seen.inherited;
        }
        self.idle_after = seen.is_idle.then_some(seen.serial);
    }

    /// Whether this server may report that it runs no job.
    #[must_use]
    pub fn is_idle(&self, now: Instant) -> bool {
        let is_current = |serial| serial == self.order.serial || !self.rules.has(Rule::JobsStopped);
        self.idle_after.is_some_and(is_current) && !self.has_valid_permit(now)
    }

    fn has_valid_permit(&self, now: Instant) -> bool {
        self.last.is_some_and(|at| is_valid(at, now))
    }
}

#[must_use]
pub fn is_valid(permit: Instant, now: Instant) -> bool {
    permit <= now && now.since(permit) < VALID_FOR
}
