//! The permits for jobs, on a model of the lease, the agent and the guard. The lease moves at random, and everything is late.
//!
//! **Invariant.** No two servers run their jobs at once.

use crate::rng::Rng;
use std::collections::VecDeque;
use stead_proto::features::jobs::JobsSeen;
use stead_proto::features::jobs::permits::{
    FROZEN_WITHIN, KILL_AFTER, Order, OtherJobs, Permit, Permits, Role, WATCHDOG, is_valid,
};
use stead_proto::rules::Rules;
use stead_proto::time::{Instant, Span};

const SERVERS: usize = 3;
const STEP_MS: u64 = 250;
const FAULTS_MS: u64 = 600_000;
/// Without faults, the holder's jobs must run after this time.
const RECOVERY_MS: u64 = 60_000;
/// A planned move, whose jobs take their time. Unless the lease moves meanwhile, it is called off.
const MOVE_EVERY_MS: u64 = 100_000;
const MOVE_MS: u64 = 20_000;

/// Messages that arrive late, in their order.
#[derive(Debug)]
struct Late<T>(VecDeque<(u64, T)>);

#[derive(Debug)]
struct Agent {
    permits: Permits,
    frozen_until_ms: u64,
    /// Until then it does not learn that another server holds the lease.
    unaware_until_ms: u64,
    orders: Late<Order>,
    /// The last order whose permit is written, and the permit that was there at the start.
    placed: Option<(Order, Option<Instant>)>,
    looks: Late<JobsSeen>,
    /// The last report of each peer.
    heard: [Report; SERVERS],
}

#[derive(Clone, Copy, Debug, Default)]
struct Report {
    sent_ms: u64,
    is_idle: bool,
    freezes: bool,
    /// When the last report that it had of each peer was sent.
    heard_ms: [u64; SERVERS],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Jobs {
    Stopped,
    Running,
    Stopping { until_ms: u64 },
}

#[derive(Debug)]
struct Server {
    agent: Agent,
    permit: Option<Instant>,
    jobs: Jobs,
    /// Whether its guard freezes the jobs without a lease.
    freezes: bool,
    /// Once the lease under which the jobs may run has ended: when they stand still.
    frozen_from_ms: Option<u64>,
    reports: Late<(usize, Report)>,
}

struct World {
    rng: Rng,
    rules: Rules,
    now_ms: u64,
    servers: [Server; SERVERS],
    /// The holder, and since when.
    lease: Option<(usize, u64)>,
    starts: u64,
}

/// Returns how often jobs were started.
///
/// # Errors
/// With the violation.
pub fn run(seed: u64, rules: Rules) -> Result<u64, String> {
    let server = |node| Server {
        agent: Agent::new(rules),
        permit: None,
        jobs: Jobs::Stopped,
        freezes: (seed >> node) & 1 == 1,
        frozen_from_ms: Some(0),
        reports: Late::new(),
    };
    let mut world = World {
        rng: Rng::new(seed),
        rules,
        now_ms: 0,
        servers: std::array::from_fn(server),
        lease: None,
        starts: 0,
    };
    while world.now_ms < FAULTS_MS + RECOVERY_MS {
        world.now_ms += STEP_MS;
        match world.lease {
            _ if world.now_ms < FAULTS_MS => world.disturb(),
            None => world.lease = Some((0, world.now_ms)),
            Some(_) => {}
        }
        (0..SERVERS).for_each(|node| world.step(node));
        if world.servers.iter().filter(|server| server.runs_jobs(world.now_ms)).count() > 1 {
            return Err(format!("two servers run their jobs at {} ms", world.now_ms));
        }
    }
    let runs = world
        .lease
        .and_then(|(holder, _)| world.servers.get(holder))
        .is_some_and(|it| it.jobs == Jobs::Running && it.runs_jobs(world.now_ms));
    runs.then_some(world.starts).ok_or_else(|| "no recovery".into())
}

impl Server {
    fn runs_jobs(&self, now_ms: u64) -> bool {
        self.jobs != Jobs::Stopped && !(self.freezes && self.frozen_from_ms.is_some_and(|ms| ms <= now_ms))
    }
}

impl World {
    fn disturb(&mut self) {
        let node = self.rng.place(SERVERS);
        let Some(server) = self.servers.get_mut(node) else { return };
        match self.rng.below(200) {
            0..=7 => self.lease = Some((node, self.now_ms)),
            8 => self.lease = None,
            9 => server.agent.frozen_until_ms = self.now_ms + self.rng.below(30_000),
            10 => {
                server.agent = Agent::new(self.rules);
                // A new agent counts its lease from its start.
                self.lease =
                    self.lease.map(|(holder, ms)| (holder, if holder == node { self.now_ms } else { ms }));
            }
            11..=16 => server.agent.unaware_until_ms = self.now_ms + self.rng.below(30_000),
            _ => {}
        }
    }

    fn step(&mut self, node: usize) {
        let (now_ms, now) = (self.now_ms, instant(self.now_ms));
        let Some(Server { agent, permit, jobs, freezes, frozen_from_ms, reports }) =
            self.servers.get_mut(node)
        else {
            return;
        };
        if self.lease.is_none_or(|(holder, _)| holder != node) {
            frozen_from_ms.get_or_insert_with(|| now_ms + self.rng.below(FROZEN_WITHIN.as_ms()));
        }
        let has_permit = permit.is_some_and(|at| is_valid(at, now));
        *jobs = match *jobs {
            Jobs::Running if !has_permit => {
                Jobs::Stopping { until_ms: now_ms + self.rng.below(WATCHDOG.as_ms() + KILL_AFTER.as_ms()) }
            }
            Jobs::Stopping { until_ms } if until_ms <= now_ms => Jobs::Stopped,
            // A command by cron needs no agent.
            Jobs::Stopped if has_permit => {
                self.starts += 1;
                Jobs::Running
            }
            same @ (Jobs::Stopped | Jobs::Running | Jobs::Stopping { .. }) => same,
        };
        if now_ms < agent.frozen_until_ms {
            return;
        }
        let mut arrival_ms =
            || now_ms + if now_ms < FAULTS_MS && self.rng.chance(50_000) { self.rng.below(8_000) } else { 0 };
        while let Some((from, report)) = reports.take(now_ms) {
            agent.heard.get_mut(from).into_iter().for_each(|heard| *heard = report);
        }
        while let Some(order) = agent.orders.take(now_ms) {
            agent.placed = Some((order, agent.placed.map_or(*permit, |(_, inherited)| inherited)));
            *permit = match order.permit {
                Permit::Run(at) | Permit::Finish(at) => Some(at),
                Permit::Wait => *permit,
                Permit::Stop => None,
            };
        }
        if let Some((order, inherited)) = agent.placed {
            let may_run = permit.is_some_and(|at| is_valid(at, now))
                || matches!(order.permit, Permit::Run(_) | Permit::Finish(_));
            let is_idle = *jobs == Jobs::Stopped && !may_run;
            agent.looks.put(
                arrival_ms(),
                JobsSeen { serial: order.serial, is_idle, inherited, ..JobsSeen::default() },
            );
        }
        while let Some(seen) = agent.looks.take(now_ms) {
            agent.permits.take(&seen);
        }
        let order = agent.permits.decide(now, agent.role(node, self.lease, now_ms));
        if agent.permits.may_thaw(now) {
            *frozen_from_ms = None;
        }
        agent.orders.put(arrival_ms(), order);
        let heard_ms = agent.heard.map(|report| report.sent_ms);
        let report =
            Report { sent_ms: now_ms, is_idle: agent.permits.is_idle(now), freezes: *freezes, heard_ms };
        self.servers.iter_mut().for_each(|server| server.reports.put(arrival_ms(), (node, report)));
    }
}

impl Agent {
    fn new(rules: Rules) -> Self {
        let (orders, looks, heard) = (Late::new(), Late::new(), Default::default());
        Self {
            permits: Permits::new(rules),
            frozen_until_ms: 0,
            unaware_until_ms: 0,
            orders,
            placed: None,
            looks,
            heard,
        }
    }

    fn role(&self, me: usize, lease: Option<(usize, u64)>, now_ms: u64) -> Role {
        let is_moving = now_ms < FAULTS_MS && now_ms % MOVE_EVERY_MS < MOVE_MS;
        match lease {
            Some((holder, _)) if holder == me && is_moving => Role::Finishing,
            Some((holder, since_ms)) if holder == me => {
                let jobs_of = |report: &Report| {
                    if report.is_idle && report.heard_ms.get(me).is_some_and(|ms| *ms >= since_ms) {
                        OtherJobs::Idle
                    } else if report.freezes {
                        OtherJobs::Freeze
                    } else {
                        OtherJobs::Unknown
                    }
                };
                let peers = self.heard.iter().enumerate().filter(|(node, _)| *node != me);
                let others = peers.map(|(_, report)| jobs_of(report)).min().unwrap_or(OtherJobs::Idle);
                Role::Holder { since: instant(since_ms), others, is_data_writable: true }
            }
            Some(_) if now_ms >= self.unaware_until_ms => Role::Standby,
            Some(_) | None => Role::Expected,
        }
    }
}

impl<T> Late<T> {
    const fn new() -> Self {
        Self(VecDeque::new())
    }

    fn put(&mut self, arrival_ms: u64, message: T) {
        self.0.push_back((arrival_ms, message));
    }

    fn take(&mut self, now_ms: u64) -> Option<T> {
        self.0.pop_front_if(|(arrival_ms, _)| *arrival_ms <= now_ms).map(|(_, message)| message)
    }
}

const fn instant(ms: u64) -> Instant {
    Instant::ZERO.after(Span::from_ms(ms))
}
