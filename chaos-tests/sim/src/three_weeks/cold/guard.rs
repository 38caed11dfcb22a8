//! The guard on one server, and the application that it runs while it has a permit. Neither needs the agent.

use crate::mesh::fixtures::{web, www};
use crate::models::view::Told;
use stead_proto::features::jobs::permits::{Order, Permit, is_valid};
use stead_proto::features::jobs::{JobsSeen, LeaseEnd};
use stead_proto::mesh::{Event, Observation};
use stead_proto::report::ServiceSeen;
use stead_proto::time::{Instant, Span};
use stead_test_world::server::Decided;

const START: Span = Span::from_ms(3_000);
const STOP: Span = Span::from_ms(600);

#[derive(Debug)]
pub(in crate::three_weeks) struct Guard {
    now: Instant,
    permit: Option<Instant>,
    may_start: bool,
    /// From then on the application is frozen.
    lease_end: Instant,
    process: Process,
    starts: u64,
    /// Whether the application runs, and answers only with errors.
    pub(in crate::three_weeks) is_dead: bool,
    /// The last order of this agent, and the permit that it found at its start.
    order: Option<(Order, Option<Instant>)>,
    jobs: Told<JobsSeen>,
    health: Told<ServiceSeen>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Process {
    Stopped,
    Running { up_at: Instant },
    Stopping { until: Instant },
}

impl Guard {
    pub(in crate::three_weeks) const fn new(is_dead: bool) -> Self {
        Self {
            now: Instant::ZERO,
            permit: None,
            may_start: false,
            lease_end: Instant::ZERO,
            process: Process::Stopped,
            starts: 0,
            is_dead,
            order: None,
            jobs: Told::nothing(),
            health: Told::nothing(),
        }
    }

    pub(in crate::three_weeks) fn restart_agent(&mut self) {
        self.order = None;
        self.jobs = Told::nothing();
        self.health = Told::nothing();
    }

    pub(in crate::three_weeks) fn has_permit(&self) -> bool {
        self.permit.is_some_and(|permit| is_valid(permit, self.now))
    }

    /// Whether the application gets processor time.
    pub(in crate::three_weeks) fn is_active(&self) -> bool {
        self.process != Process::Stopped && self.now < self.lease_end
    }

    pub(in crate::three_weeks) fn answers(&self) -> bool {
        self.is_active()
            && !self.is_dead
            && matches!(self.process, Process::Running { up_at } if up_at <= self.now)
    }

    /// `decided` is `None` while no agent works. `is_allowed` tells whether the mirror lets the application start.
    pub(in crate::three_weeks) fn step(&mut self, now: Instant, decided: Option<&Decided>, is_allowed: bool) {
        self.now = now;
        if let Some(decided) = decided {
            self.obey(decided);
        }
        let is_wanted = self.has_permit() && self.may_start;
        match self.process {
            Process::Stopped if is_wanted && is_allowed => {
                self.starts += 1;
                self.process = Process::Running { up_at: now.after(START) };
            }
            Process::Running { .. } if !is_wanted => {
                self.process = Process::Stopping { until: now.after(STOP) }
            }
            Process::Stopping { until } if until <= now => self.process = Process::Stopped,
            Process::Stopped | Process::Running { .. } | Process::Stopping { .. } => {}
        }
    }

    /// What the agent finds. The application's check needs the database.
    pub(in crate::three_weeks) fn report(&mut self, has_database: bool, events: &mut Vec<Event>) {
        let health = if self.answers() && has_database {
            ServiceSeen::Healthy
        } else {
            ServiceSeen::Down("status 502".into())
        };
        if let Some(seen) = self.health.news(health) {
            events.push(Event::Service { name: web(), seen: Some(seen) });
        }
        let Some((order, inherited)) = self.order else { return };
        let is_stopped = self.process == Process::Stopped;
        let seen = JobsSeen {
            serial: order.serial,
            is_idle: is_stopped && !(self.has_permit() && self.may_start),
            inherited,
            problems: [].into(),
            runs: (!is_stopped).then(|| (web(), self.starts.to_string())).into_iter().collect(),
            freezes: true,
        };
        if let Some(seen) = self.jobs.news(seen) {
            events.push(Observation::Jobs { endpoint: www(), seen: seen.into() }.into());
        }
    }

    fn obey(&mut self, decided: &Decided) {
        match decided.lease_ends.values().next() {
            Some(LeaseEnd::Is(end)) => self.lease_end = *end,
            Some(LeaseEnd::Moves(end)) if self.now < self.lease_end => self.lease_end = *end,
            Some(LeaseEnd::Moves(_)) | None => {}
        }
        let Some(order) = decided.jobs.values().next().copied() else { return };
        let inherited = self.order.map_or(self.permit, |(_, inherited)| inherited);
        self.order = Some((order, inherited));
        match order.permit {
            Permit::Run(at) => (self.permit, self.may_start) = (Some(at), true),
            Permit::Finish(at) => (self.permit, self.may_start) = (Some(at), false),
            Permit::Stop => self.permit = None,
            Permit::Wait => {}
        }
    }
}
