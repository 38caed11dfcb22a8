//! The agent of a host: calls its lease, executes the outputs, and is paused, killed and restarted.

use super::{Event, MS, Violation, WWW, World};
use crate::lease_search::host::{Agent, Clock, boot_id, draw_rate};
use std::collections::VecDeque;
use stead_proto::config::Confirmation;
use stead_proto::lease::tiebreaker::Tiebreaker;
use stead_proto::lease::{Boot, Lease, Length, Output, View};
use stead_proto::time::Instant;

impl World {
    pub(super) fn tick(&mut self, host: usize) -> Result<(), Violation> {
        self.call(host, |lease, now, view, out| lease.tick(now, view, out))
    }

    /// Calls every lease that its agent believes to be held.
    pub(super) fn call_holders(
        &mut self,
        call: impl Fn(&mut Lease, Instant, &View<'_>, &mut Vec<Output>),
    ) -> Result<(), Violation> {
        for host in 0..self.hosts.len() {
            if self.hosts.get(host).is_some_and(|found| found.lease.holding().is_some()) {
                self.call(host, &call)?;
            }
        }
        Ok(())
    }

    pub(super) fn call(
        &mut self,
        host: usize,
        call: impl FnOnce(&mut Lease, Instant, &View<'_>, &mut Vec<Output>),
    ) -> Result<(), Violation> {
        let Some(it) = self.hosts.get_mut(host).filter(|found| found.agent == Agent::Up) else {
            return Ok(());
        };
        let Some(entry) = it.applied.checked_sub(1).and_then(|last| self.log.get(last)) else {
            return Ok(());
        };
        let Some(config) = self.configs.get(entry.config) else { return Ok(()) };
        if let Some((lengths_ms, changes_ppm)) = self.mix.lengths
            && self.calm_since.is_none()
            && self.rng.chance(changes_ppm)
        {
            it.lease_ms = lengths_ms.get(self.rng.place(lengths_ms.len() + 1)).copied();
        }
        let said: Vec<Confirmation> =
            if config.pair == Some(it.id) { it.reports.values().copied().collect() } else { Vec::new() };
        let view = View {
            me: it.id,
            config,
            plan: self.plans.get(entry.plan),
            readiness: it.readiness,
            pair_confirmed: config.pair_confirmed(&said),
            third_vote: it.tiebreaker.vote(it.clock.local(self.now)),
            heard: it.heard,
            address: WWW,
            free_at: Instant::ZERO,
            length: it.lease_ms.map(|lease_ms| Length { lease_ms, slack_ms: it.slack_ms }),
        };
        let mut out = Vec::new();
        call(&mut it.lease, it.clock.local(self.now), &view, &mut out);
        it.needs_vote_at = it.demand.unwrap_or(it.lease.needs_third_vote_at(&view));
        self.carry_out_torn(host, out.into())
    }

    /// Executes a call's outputs. The agent may be paused or killed between two of them.
    fn carry_out_torn(&mut self, host: usize, mut out: VecDeque<Output>) -> Result<(), Violation> {
        let torn = self.calm_since.is_none() && !out.is_empty() && self.rng.chance(self.mix.torn_ppm);
        if !torn {
            self.carry_out(host, out)?;
            self.ask_tiebreaker(host);
            self.set_timer(host);
            return Ok(());
        }
        let rest = out.split_off(self.rng.place(out.len() + 1));
        self.carry_out(host, out)?;
        if self.rng.chance(500_000) {
            self.log_step(|| format!("#{host} stops before {} outputs", rest.len()));
            self.pause(host, rest);
        } else {
            self.log_step(|| format!("#{host} is killed before {} outputs", rest.len()));
            self.kill(host);
        }
        Ok(())
    }

    fn carry_out(&mut self, host: usize, out: VecDeque<Output>) -> Result<(), Violation> {
        for output in out {
            let now = self.now;
            let Some(it) = self.hosts.get_mut(host) else { return Ok(()) };
            let local = it.clock.local(now);
            match output {
                Output::Remember(record) => it.record = Some(record),
                Output::Send { to, message } => {
                    let from = it.id;
                    self.send(from, to, message);
                }
                Output::Open { epoch, until } | Output::Extend { epoch, until } => {
                    let slack = u64::from(it.slack_ms) * MS;
                    let end = it.clock.to_true_time(until.after(stead_proto::time::Span::from_ns(slack)));
                    let alone =
                        self.log.get(it.applied.saturating_sub(1)).and_then(|e| self.configs.get(e.config));
                    let alone = alone.is_some_and(|config| config.pair == Some(it.id));
                    let by_vote =
                        matches!(output, Output::Open { .. }) && it.tiebreaker.vote(local).is_some();
                    self.oracle.seen.third_votes += u64::from(by_vote);
                    self.log_step(|| format!("#{host} {output:?} until {end} in true time"));
                    self.fold(end);
                    if until > local {
                        self.oracle.open(host, epoch, now, end)?;
                        self.served(matches!(output, Output::Open { .. }), alone);
                    }
                }
                Output::Close { epoch } => {
                    self.log_step(|| format!("#{host} closes {epoch}"));
                    self.oracle.close(host, now);
                }
            }
        }
        Ok(())
    }

    fn served(&mut self, opened: bool, alone: bool) {
        if opened {
            self.oracle.seen.opens += 1;
            self.oracle.seen.alone += u64::from(alone);
        }
        if let (Some(calm), None) = (self.calm_since, self.served_since) {
            self.served_since = Some(self.now);
            self.oracle.seen.wait_ns_max = self.now - calm;
        }
    }

    pub(super) fn set_timer(&mut self, host: usize) {
        let Some(it) = self.hosts.get_mut(host) else { return };
        it.timer += 1;
        let vote = self
            .mix
            .tiebreaker_delay_max
            .map_or(Instant::NEVER, |_| it.tiebreaker.deadline(it.needs_vote_at));
        let (deadline, timer) = (it.lease.deadline().min(vote), it.timer);
        if deadline < Instant::NEVER {
            let at = it.clock.to_true_time(deadline).max(self.now);
            let slip = if self.calm_since.is_none() { self.rng.below(self.mix.slip_max + 1) } else { 0 };
            self.after(at - self.now + slip, Event::Tick { host, timer });
        }
    }

    pub(super) fn kill(&mut self, host: usize) {
        let delay = self.rng.below(self.lease() + self.lease() / 2);
        let Some(it) = self.hosts.get_mut(host) else { return };
        it.agent = Agent::Down;
        it.life += 1;
        it.backlog.clear();
        let life = it.life;
        self.after(delay, Event::Start { host, life });
    }

    pub(super) fn reboot(&mut self, host: usize) {
        let (base, rate) = (self.rng.below(2_000 * MS), draw_rate(&mut self.rng, self.mix.extreme_clocks));
        self.oracle.close(host, self.now);
        if let Some(it) = self.hosts.get_mut(host) {
            it.record = None;
            it.boot = it.boot.wrapping_add(1);
            it.clock = Clock { rate, since: self.now, base };
            it.booted = Instant::from_ns(base);
            it.reports.clear();
            it.heard = Instant::ZERO;
        }
        self.kill(host);
    }

    pub(super) fn wipe(&mut self, host: usize) {
        if let Some(it) = self.hosts.get_mut(host) {
            it.record = None;
        }
        self.kill(host);
    }

    /// Starts the agent. Its state machine may have gone back to its durable snapshot and log.
    pub(super) fn start(&mut self, host: usize, life: u64) -> Result<(), Violation> {
        let back = if self.rng.chance(500_000) { self.rng.place(4) } else { 0 };
        let ahead = self.rng.place(4);
        let beyond = if self.rng.chance(200_000) { self.rng.below(3) } else { 0 };
        let lag = self.draw_lag();
        let upto = self.log.len();
        let Some(it) = self.hosts.get_mut(host).filter(|found| found.life == life) else { return Ok(()) };
        let durable = it.applied_max.saturating_add(ahead).min(upto);
        let durable = self.log.get(durable.saturating_sub(1)).map_or(0, |entry| entry.index) + beyond;
        it.applied = it.applied.saturating_sub(back).max(1);
        let (boot, mut since) = (Boot { id: boot_id(it.boot), began: it.booted }, it.clock.local(self.now));
        let before = boot_id(std::mem::replace(&mut it.stored_boot, it.boot));
        if it.record.is_none() {
            since = boot.last_forgotten_promise(self.rules, Some(before), since);
            self.oracle.close(host, self.now);
        }
        it.lease = Lease::start_under(self.rules, boot.id, it.record.as_ref(), durable, since);
        it.tiebreaker = Tiebreaker::new(self.rules, it.id, life);
        it.agent = Agent::Up;
        let applied = it.applied;
        self.log_step(|| format!("#{host} starts, {applied} of {upto} entries applied, durable {durable}"));
        self.after(lag, Event::Apply { host, upto });
        self.tick(host)
    }

    pub(super) fn pause(&mut self, host: usize, rest: VecDeque<Output>) {
        let length = self.rng.below(self.lease() * 3);
        let Some(it) = self.hosts.get_mut(host) else { return };
        it.agent = Agent::Paused(rest);
        it.life += 1;
        let life = it.life;
        self.after(length, Event::Resume { host, life });
    }

    pub(super) fn resume(&mut self, host: usize, life: u64) -> Result<(), Violation> {
        let upto = self.log.len();
        let lag = self.draw_lag();
        let Some(it) = self.hosts.get_mut(host).filter(|found| found.life == life) else { return Ok(()) };
        let Agent::Paused(rest) = &mut it.agent else { return Ok(()) };
        let rest = std::mem::take(rest);
        it.agent = Agent::Up;
        let backlog = std::mem::take(&mut it.backlog);
        self.log_step(|| format!("#{host} resumes"));
        self.after(lag, Event::Apply { host, upto });
        self.carry_out(host, rest)?;
        self.set_timer(host);
        for (from, message) in backlog {
            self.call(host, |lease, now, view, out| lease.receive(now, view, from, message, out))?;
        }
        self.tick(host)
    }
}
