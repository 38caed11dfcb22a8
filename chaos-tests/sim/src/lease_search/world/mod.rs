//! One schedule: hosts with the real [`Lease`], an unreliable network, a committed log and the oracle.
//!
//! **Invariant.** Everything follows from the seed: one queue, ordered by time and then by sequence.
//!
//! Deliberately absent: Raft. Nodes apply a given log with arbitrary lag and may go back after a restart,
//! which is harsher than Raft.

mod agent;
mod tiebreaker;

use super::host::{Agent, Clock, Host, boot_id, draw_rate};
use super::mix::{Fault, Mix};
use super::oracle::{Checks, Oracle, Seen, Violation};
use crate::rng::Rng;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use stead_proto::config::{Change, Config, Confirmation};
use stead_proto::id::NodeId;
use stead_proto::lease::tiebreaker::{Swap, Swapped, Tiebreaker};
use stead_proto::lease::{Lease, Message, Readiness, Record, Rules, View};
use stead_proto::plan::{Epoch, Plan, Successor};
use stead_proto::time::Instant;

const MS: u64 = 1_000_000;
/// The longest allowed time without a holder after the faults end.
const TIMEOUT: u64 = 25_000 * MS;
/// The same with a holder under an earlier plan. An intended holder that has often failed waits until the others back off as far.
const PLAN_TIMEOUT: u64 = 120_000 * MS;
const REPORTS_EVERY: u64 = 200 * MS;
const PLANNER_EVERY: u64 = 500 * MS;
const WWW: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 10));

/// The result of a schedule.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub seen: Seen,
    /// A digest of all events and outputs. Equal seeds give equal digests.
    pub digest: u64,
    pub violation: Option<Violation>,
    /// One line per step, if asked for.
    pub trace: Vec<String>,
}

/// Whether a schedule is traced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tracing {
    /// Statistics only.
    Quiet,
    /// A line per step.
    Steps,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Deliver { to: usize, from: NodeId, packet: usize },
    Tick { host: usize, timer: u64 },
    Start { host: usize, life: u64 },
    Resume { host: usize, life: u64 },
    Apply { host: usize, upto: usize },
    Swap { host: usize, swap: Box<Swap> },
    Swapped { host: usize, swap: Box<Swap>, result: Swapped },
    Fault,
    Reports,
    Calm,
    Planner,
}

/// The state after a log entry.
#[derive(Clone, Copy, Debug)]
struct Entry {
    index: u64,
    config: usize,
    plan: usize,
}

struct World {
    rng: Rng,
    rules: Rules,
    mix: Mix,
    hosts: Vec<Host>,
    log: Vec<Entry>,
    configs: Vec<Config>,
    plans: Vec<Plan>,
    queue: BinaryHeap<Reverse<(u64, u64, Event)>>,
    packets: Vec<Message>,
    sequence: u64,
    now: u64,
    /// Directed links that are cut.
    cuts: BTreeSet<(NodeId, NodeId)>,
    reports: BTreeMap<NodeId, Confirmation>,
    /// The record of the tiebreaker.
    ballot: Option<String>,
    calm_since: Option<u64>,
    served_since: Option<u64>,
    /// Whether a node has served for a whole lease after the faults.
    has_recovered: bool,
    oracle: Oracle,
    checks: Checks,
    digest: u64,
    telling: Tracing,
    trace: Vec<String>,
}

/// Runs the schedule of `seed` to its end, or to the first violation.
#[must_use]
pub fn run(seed: u64, rules: Rules, checks: Checks, telling: Tracing) -> Outcome {
    let mut world = World::new(seed, rules, checks, telling);
    let violation = world.run().err();
    if let Some(violation) = violation {
        world.log_step(|| format!("VIOLATION: {violation}"));
    }
    let seen = Seen { simulated_ns: world.now, ..world.oracle.seen };
    Outcome { seen, digest: world.digest, violation, trace: world.trace }
}

impl World {
    fn new(seed: u64, rules: Rules, checks: Checks, telling: Tracing) -> Self {
        let mut rng = Rng::new(seed);
        let mix = Mix::draw(&mut rng);
        let nodes = mix.voters + mix.learners;
        let tiebreaker = mix.tiebreaker_delay_max.map(|_| tiebreaker::RECORD);
        let config = Config { tiebreaker, ..Config::founding(5, (0..mix.voters).map(NodeId).collect()) };
        let hosts: Vec<Host> = (0..nodes).map(|node| new_host(NodeId(node), rules, &mix, &mut rng)).collect();
        let oracle = Oracle::new(hosts.len(), checks);
        let mut world = Self {
            rng,
            rules,
            mix,
            hosts,
            log: Vec::new(),
            configs: vec![config],
            plans: Vec::new(),
            queue: BinaryHeap::new(),
            packets: Vec::new(),
            sequence: 0,
            now: 0,
            cuts: BTreeSet::new(),
            reports: BTreeMap::new(),
            ballot: None,
            calm_since: None,
            served_since: None,
            has_recovered: false,
            oracle,
            checks,
            digest: 0xcbf2_9ce4_8422_2325,
            telling,
            trace: Vec::new(),
        };
        let plan = world.draw_plan(7);
        world.plans.push(plan);
        world.log.push(Entry { index: 7, config: 0, plan: 0 });
        world
    }

    fn run(&mut self) -> Result<(), Violation> {
        let mix = format!("{:?}", self.mix);
        self.log_step(|| mix);
        self.after(0, Event::Reports);
        let first = self.rng.below(self.mix.fault_every * 2);
        self.after(first, Event::Fault);
        self.after(self.mix.horizon, Event::Calm);
        for host in 0..self.hosts.len() {
            self.set_timer(host);
        }
        while let Some(Reverse((at, _, event))) = self.queue.pop() {
            self.now = at;
            self.oracle.seen.events += 1;
            self.fold(at);
            self.step(event)?;
            if self.is_over()? {
                break;
            }
        }
        Ok(())
    }

    fn step(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Deliver { to, from, packet } => self.deliver(to, from, packet),
            Event::Tick { host, timer } => {
                let due = self.hosts.get(host).is_some_and(|host| host.timer == timer);
                if due { self.tick(host) } else { Ok(()) }
            }
            Event::Start { host, life } => self.start(host, life),
            Event::Resume { host, life } => self.resume(host, life),
            Event::Apply { host, upto } => self.apply(host, upto),
            Event::Swap { host, swap } => {
                self.swap(host, swap);
                Ok(())
            }
            Event::Swapped { host, swap, result } => self.swapped(host, &swap, result),
            Event::Fault => {
                if self.calm_since.is_none() {
                    let next = self.rng.below(self.mix.fault_every * 2) + 1;
                    self.after(next, Event::Fault);
                    let faults = std::mem::take(&mut self.mix.faults);
                    let fault = self.rng.pick(&faults);
                    self.mix.faults = faults;
                    self.inflict(fault)?;
                }
                Ok(())
            }
            Event::Reports => self.exchange_reports(),
            Event::Calm => self.calm_down(),
            Event::Planner => self.plan_if_needed(),
        }
    }

    /// A schedule ends when a node has served for a whole lease after the faults, and under the newest plan. A timeout is a violation.
    fn is_over(&mut self) -> Result<bool, Violation> {
        let Some(calm) = self.calm_since else { return Ok(false) };
        let longest = self.longest_lease();
        let (served, plan) = (self.holder(), self.plans.last().map_or(0, |plan| plan.index));
        // A holder that the plan leaves out hands over by itself, which is not the lease's decision.
        let is_left_out = |node| self.plans.last().is_some_and(|plan| plan.rank_from(node, 0).is_none());
        let is_current = served.is_some_and(|(node, epoch)| epoch.plan == plan || is_left_out(node));
        self.has_recovered |= served.is_some()
            && self.served_since.is_some_and(|since| self.now > since + longest + longest / 2);
        if is_current && self.has_recovered {
            return Ok(true);
        }
        let waited = self.now - calm;
        let timeout = if self.has_recovered { PLAN_TIMEOUT } else { TIMEOUT };
        match (waited > timeout, self.checks, served.filter(|_| self.has_recovered)) {
            (false, ..) => Ok(false),
            (true, Checks::Everything, None) => Err(Violation::NoHolder { waited_ms: waited / MS }),
            (true, Checks::Everything, Some((_, epoch))) => Err(Violation::PlanIgnored { epoch, plan }),
            (true, Checks::TwoHolders, _) => Ok(true),
        }
    }

    fn holder(&self) -> Option<(NodeId, Epoch)> {
        let mut open = self.hosts.iter().enumerate().filter(|(host, _)| self.oracle.is_open(*host, self.now));
        open.find_map(|(_, host)| Some((host.id, host.lease.holding()?.0)))
    }

    // ---- the network ----

    fn send(&mut self, from: NodeId, to: NodeId, message: Message) {
        let calm = self.calm_since.is_some();
        if !calm && (self.cuts.contains(&(from, to)) || self.rng.chance(self.mix.loss_ppm)) {
            return;
        }
        let copies = if !calm && self.rng.chance(self.mix.double_ppm) { 2 } else { 1 };
        let Some(host) = self.hosts.iter().position(|host| host.id == to) else { return };
        let packet = self.packets.len();
        self.packets.push(message);
        for _ in 0..copies {
            let late = !calm && self.rng.chance(self.mix.late_ppm);
            let usual = if calm { self.shortest_lease() / 10 } else { self.mix.delay_max };
            let most = if late { self.mix.late_max } else { self.mix.delay_max.min(usual) };
            let delay = self.rng.between(20_000, most.max(20_000));
            self.after(delay, Event::Deliver { to: host, from, packet });
        }
    }

    fn deliver(&mut self, to: usize, from: NodeId, packet: usize) -> Result<(), Violation> {
        let Some(&message) = self.packets.get(packet) else { return Ok(()) };
        let Some(it) = self.hosts.get_mut(to) else { return Ok(()) };
        match it.agent {
            Agent::Down => return Ok(()),
            Agent::Paused(_) => {
                if it.backlog.len() < 1_000 {
                    it.backlog.push_back((from, message));
                }
                return Ok(());
            }
            Agent::Up => it.heard = it.clock.local(self.now),
        }
        self.log_step(|| format!("{from} -> #{to} {message:?}"));
        self.call(to, |lease, now, view, out| lease.receive(now, view, from, message, out))
    }

    // ---- the log ----

    fn commit(&mut self, index: u64, config: usize, plan: usize) {
        self.log.push(Entry { index, config, plan });
        let upto = self.log.len();
        for host in 0..self.hosts.len() {
            let lag = self.draw_lag();
            self.after(lag, Event::Apply { host, upto });
        }
    }

    fn draw_lag(&mut self) -> u64 {
        let usual = self.calm_since.is_some() || self.rng.chance(500_000);
        let most = if usual { MS.min(self.mix.lag_max) } else { self.mix.lag_max };
        self.rng.below(most + 1)
    }

    fn apply(&mut self, host: usize, upto: usize) -> Result<(), Violation> {
        let Some(it) = self.hosts.get_mut(host) else { return Ok(()) };
        if it.agent != Agent::Up || it.applied >= upto {
            return Ok(());
        }
        it.applied = upto;
        it.applied_max = it.applied_max.max(upto);
        self.log_step(|| format!("#{host} applied {upto} entries"));
        self.tick(host)
    }

    fn last(&self) -> Entry {
        self.log.last().copied().unwrap_or(Entry { index: 7, config: 0, plan: 0 })
    }

    fn draw_plan(&mut self, index: u64) -> Plan {
        let lease_ms = if self.rng.chance(700_000) { 0 } else { 1 };
        let lease_ms = self.mix.leases_ms.get(lease_ms).copied().unwrap_or(1_000);
        let mut seats: Vec<Successor> =
            self.hosts.iter().map(|host| Successor { node: host.id, slack_ms: host.slack_ms }).collect();
        self.rng.shuffle(&mut seats);
        if self.calm_since.is_none() && self.rng.chance(300_000) {
            seats.truncate(1 + self.rng.place(seats.len()));
        }
        Plan { index, lease_ms, seats, renews: None }
    }

    fn commit_plan(&mut self, above: u64) {
        let last = self.last();
        let index = last.index.max(above) + self.rng.between(1, 3);
        let mut plan = self.draw_plan(index);
        let holder = self.hosts.iter().find(|host| host.lease.holding().is_some()).map(|host| host.id);
        if let (Some(holder), true) = (holder, self.rng.chance(400_000)) {
            // A refresh: the plan prefers the current holder.
            plan.seats.sort_by_key(|successor| successor.node != holder);
        }
        // All but an operator's move.
        let renewed = self.plans.last().filter(|_| self.rng.chance(500_000));
        plan.renews = renewed.map(|parent| parent.renews.unwrap_or(parent.index));
        self.log_step(|| format!("commit {plan:?}"));
        self.plans.push(plan);
        self.commit(index, last.config, self.plans.len() - 1);
    }

    fn commit_config(&mut self) {
        let last = self.last();
        let Some(config) = self.configs.get(last.config) else { return };
        let node = self.hosts.get(self.rng.place(self.hosts.len())).map(|host| host.id).unwrap_or_default();
        let change = match self.rng.below(4) {
            0 if self.mix.tiebreaker_delay_max.is_some() && self.rng.chance(700_000) => {
                Change::EnterTiebreak(tiebreaker::RECORD)
            }
            0 => Change::EnterPair(node),
            1 => Change::LeavePair,
            _ if config.voters.contains(&node) => Change::Remove(node),
            _ => Change::Add(node),
        };
        let index = last.index + self.rng.between(1, 3);
        let said: Vec<Confirmation> = self.reports.values().copied().collect();
        let Ok(next) = config.next_under(self.rules, index, change, &said) else { return };
        self.log_step(|| format!("commit {change:?}: {next:?}"));
        self.oracle.seen.configs += 1;
        self.oracle.seen.last_voters += u64::from(self.mix.voters == 3 && next.voters.len() == 1);
        self.configs.push(next);
        self.commit(index, self.configs.len() - 1, last.plan);
        if self.rng.chance(600_000) {
            self.commit_plan(0);
        }
    }

    fn exchange_reports(&mut self) -> Result<(), Violation> {
        self.after(REPORTS_EVERY, Event::Reports);
        for host in 0..self.hosts.len() {
            let Some(said) = self.report_of(host) else { continue };
            if self.rng.chance(800_000) {
                self.reports.insert(said.node, said);
            }
            for other in 0..self.hosts.len() {
                let arrives = self.rng.chance(800_000);
                let Some(other) = self.hosts.get_mut(other).filter(|_| arrives) else { continue };
                other.reports.insert(said.node, said);
                if other.id != said.node && !self.cuts.contains(&(said.node, other.id)) {
                    other.heard = other.clock.local(self.now);
                }
            }
        }
        for host in 0..self.hosts.len() {
            self.tick(host)?;
        }
        Ok(())
    }

    fn report_of(&self, host: usize) -> Option<Confirmation> {
        let it = self.hosts.get(host).filter(|found| found.agent == Agent::Up)?;
        let config = self.configs.get(self.log.get(it.applied.checked_sub(1)?)?.config)?;
        let (me, readiness) = (it.id, it.readiness);
        let (pair_confirmed, heard) = (false, Instant::ZERO);
        let (plan, address, free_at) = (None, WWW, Instant::ZERO);
        let view = View {
            me,
            config,
            plan,
            readiness,
            pair_confirmed,
            third_vote: None,
            heard,
            address,
            free_at,
            length: None,
        };
        Some(it.lease.confirmation(it.clock.local(self.now), &view))
    }

    // ---- the faults, and the end of them ----

    fn inflict(&mut self, fault: Fault) -> Result<(), Violation> {
        let host = self.rng.place(self.hosts.len());
        self.log_step(|| format!("{fault:?} #{host}"));
        match fault {
            Fault::Cut => self.cut(host),
            Fault::Heal => self.cuts.clear(),
            Fault::Restart => self.kill(host),
            Fault::Reboot => self.reboot(host),
            Fault::Wipe => self.wipe(host),
            Fault::Pause => {
                if self.hosts.get(host).is_some_and(|found| found.agent == Agent::Up) {
                    self.pause(host, VecDeque::new());
                }
            }
            Fault::Outage => self.toggle_outage(host),
            Fault::Demand => self.change_demand(host),
            Fault::Plan => self.commit_plan(0),
            Fault::Config => self.commit_config(),
            Fault::Readiness => {
                let readiness = match self.rng.below(4) {
                    0 => Readiness::Never,
                    1 => Readiness::Reluctant,
                    _ => Readiness::Ready,
                };
                if let Some(it) = self.hosts.get_mut(host) {
                    it.readiness = readiness;
                }
                self.tick(host)?;
            }
            Fault::HandOver => {
                let to = self.hosts.get(host).map(|host| host.id).unwrap_or_default();
                self.call_holders(|lease, now, view, out| lease.hand_over(now, view, to, out))?;
            }
            Fault::Prolong => self.call_holders(Lease::prolong)?,
        }
        Ok(())
    }

    /// One host alone, or two halves, or a few links; sometimes in one direction only.
    fn cut(&mut self, host: usize) {
        let ids: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        let shape = self.rng.below(3);
        let one_way = self.rng.chance(300_000);
        let side: BTreeSet<NodeId> = match shape {
            0 => ids.get(host).copied().into_iter().collect(),
            _ => ids.iter().copied().filter(|_| self.rng.chance(500_000)).collect(),
        };
        for &from in &ids {
            for &to in &ids {
                let crosses = side.contains(&from) != side.contains(&to);
                let cut = if shape == 2 { self.rng.chance(300_000) } else { crosses };
                if cut && !(one_way && side.contains(&from)) {
                    self.cuts.insert((from, to));
                }
            }
        }
    }

    fn calm_down(&mut self) -> Result<(), Violation> {
        self.log_step(|| "all faults are over".to_owned());
        self.calm_since = Some(self.now);
        self.cuts.clear();
        let upto = self.log.len();
        for host in 0..self.hosts.len() {
            let Some(it) = self.hosts.get_mut(host) else { continue };
            (it.readiness, it.demand, it.lease_ms) = (Readiness::Ready, None, None);
            let life = it.life;
            self.after(MS, Event::Apply { host, upto });
            self.resume(host, life)?;
            self.tick(host)?;
        }
        self.after(PLANNER_EVERY, Event::Planner);
        Ok(())
    }

    /// Models the leader: commits a plan above all used epochs while no node serves, or the newest plan is burned or older than
    /// the configuration.
    fn plan_if_needed(&mut self) -> Result<(), Violation> {
        self.after(PLANNER_EVERY.max(self.longest_lease() * 2), Event::Planner);
        let highest = self.hosts.iter().map(|host| host.lease.highest()).max().unwrap_or_default();
        let plan = self.plans.last().map_or(0, |plan| plan.index);
        let is_outdated = self.configs.last().is_some_and(|config| plan < config.index);
        if is_outdated
            || highest >= Epoch::last_of(plan)
            || !(0..self.hosts.len()).any(|host| self.oracle.is_open(host, self.now))
        {
            self.commit_plan(highest.plan);
        }
        Ok(())
    }

    fn shortest_lease(&self) -> u64 {
        u64::from(self.mix.leases_ms.into_iter().min().unwrap_or(0)) * MS
    }

    fn longest_lease(&self) -> u64 {
        u64::from(self.mix.leases_ms.into_iter().max().unwrap_or(0)) * MS
    }

    fn lease(&self) -> u64 {
        u64::from(self.mix.leases_ms.first().copied().unwrap_or(1_000)) * MS
    }

    fn after(&mut self, span: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse((self.now + span, self.sequence, event)));
    }

    fn fold(&mut self, value: u64) {
        self.digest = (self.digest ^ value).wrapping_mul(0x0000_0100_0000_01b3);
    }

    fn log_step(&mut self, line: impl FnOnce() -> String) {
        if self.telling == Tracing::Steps {
            let line = line();
            self.trace.push(format!("{:>14.6} ms  {line}", Millis(self.now)));
        }
    }
}

struct Millis(u64);

impl std::fmt::Display for Millis {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&format!("{}.{:06}", self.0 / MS, self.0 % MS))
    }
}

/// A host that has been up for long, with an empty record of its boot.
fn new_host(id: NodeId, rules: Rules, mix: &Mix, rng: &mut Rng) -> Host {
    let rate = draw_rate(rng, mix.extreme_clocks);
    let clock = Clock { rate, since: 0, base: rng.between(10_000 * MS, 1_000_000 * MS) };
    let record = Record {
        boot_id: boot_id(0),
        highest: Epoch::default(),
        spent: true,
        promise: None,
        config_index: 5,
        config_since_ns: 0,
        silent_until_ns: 0,
        held: None,
    };
    let slack_ms = u32::try_from(rng.below(mix.slack_ms_max + 1)).unwrap_or(0);
    let witness = id.0 < mix.voters && rng.chance(100_000);
    Host {
        id,
        clock,
        slack_ms,
        boot: 0,
        booted: Instant::ZERO,
        stored_boot: 0,
        lease_ms: None,
        record: Some(record),
        lease: Lease::start_under(rules, boot_id(0), Some(&record), 0, clock.local(0)),
        tiebreaker: Tiebreaker::new(rules, id, 0),
        needs_vote_at: Instant::NEVER,
        demand: None,
        reaches_tiebreaker: true,
        agent: Agent::Up,
        life: 0,
        timer: 0,
        applied: 1,
        applied_max: 1,
        readiness: if witness { Readiness::Never } else { Readiness::Ready },
        reports: BTreeMap::new(),
        heard: Instant::ZERO,
        backlog: VecDeque::new(),
    }
}
