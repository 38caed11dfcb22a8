//! One run: prepares the mesh, lets the faults strike, steps the models, and counts the visitors.

use super::certificate::AGE_DAYS;
use super::database::{Log, Source};
use super::dns::Zone;
use super::outcome::{Cause, Outcome};
use super::provider::{Machine, Providers};
use super::server::{RIGHT, Server};
use super::site::{self, PROVIDERS, REBUILD_AFTER_MS, SERVERS, WITNESS};
use super::view::View;
use super::visitors::{self, ALL_PPM};
use super::{ABSENCE_MS, HOUR_MS, MINUTE_MS, Pace, TICK_MS};
use crate::absence::{self, Fault, Strike};
use crate::cores::host::{BEGAN_UNIX_MS, Host};
use crate::cores::world::World;
use crate::lease_search::host::{Clock, draw_rate};
use crate::rng::Rng;
use crate::vopr::fixtures::{key, member, operator, web};
use crate::vopr::step_log::StepLog;
use crate::vopr::swarm::{Attack, HostFault, Stop};
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::certificates::renewal::DAY_S;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::{Event, UpkeepEvent};
use stead_proto::order::Act;
use stead_proto::report::upkeep::RebuildSeen;
use stead_proto::roster::Member;
use stead_proto::upkeep::RebuildStage;

const MS: u64 = 1_000_000;
/// Longer than the cores' timers that follow a change, except those for a silent server.
const QUIET_AFTER_MS: u64 = 35_000;
const PREPARATION_MS_MAX: u64 = HOUR_MS;
/// How long a leaking application serves before it hangs.
const LEAK_MS: [u64; 2] = [24 * HOUR_MS, 48 * HOUR_MS];

pub(super) struct Run {
    world: World,
    name: Name,
    /// Without the witness.
    servers: BTreeMap<NodeId, Server>,
    zone: Zone,
    providers: Providers,
    strikes: Vec<Strike>,
    /// When the holder's application hangs next.
    hangs_at_ms: Option<u64>,
    acknowledged: Log,
    /// The epoch of the last primary that was compared with that.
    checked: u64,
    skipped_ms: u64,
    /// The log's length and the visitors' fate in the last step.
    last: (u64, Option<(Cause, u64)>),
    /// By the cores' time.
    busy_until_ms: u64,
    left_at_ms: u64,
    outcome: Outcome,
    rng: Rng,
    /// For what both paces must have in common.
    story_rng: Rng,
}

impl Run {
    pub(super) fn new(seed: u64, pace: Pace, step_log: StepLog) -> Self {
        let mut rng = Rng::new(seed);
        let (strikes, plan) = (absence::draw(&mut rng), site::plan(&mut rng));
        let world = World::found(&site::genesis(&plan), plan, &mut rng, step_log);
        let [youngest, oldest] = AGE_DAYS.map(|days| days * DAY_S);
        let server = |(node, provider)| {
            let issued_s = BEGAN_UNIX_MS / 1_000 - rng.between(youngest, oldest);
            (node, Server::new(provider, BEGAN_UNIX_MS, Some(issued_s), &mut rng))
        };
        let mut servers: BTreeMap<NodeId, Server> = SERVERS.into_iter().zip(PROVIDERS).map(server).collect();
        servers.values_mut().take(1).for_each(|first| first.postgres.found());
        Self {
            world,
            name: web(),
            servers,
            zone: Zone::default(),
            providers: Providers::new(Rng::new(rng.bits())),
            strikes,
            hangs_at_ms: None,
            acknowledged: Log::default(),
            checked: 0,
            skipped_ms: 0,
            last: (0, None),
            busy_until_ms: 0,
            left_at_ms: u64::MAX,
            outcome: Outcome {
                seed,
                pace,
                down_us: BTreeMap::new(),
                faults: Vec::new(),
                writes: 0,
                writes_lost: 0,
                rebuilds: 0,
                simulated_ms: 0,
                violation: None,
            },
            story_rng: Rng::new(rng.bits()),
            rng,
        }
    }

    pub(super) fn play(mut self) -> Outcome {
        self.prepare();
        self.left_at_ms = self.now_ms();
        let end_ms = self.left_at_ms + ABSENCE_MS;
        while self.now_ms() < end_ms && self.world.checker.violation.is_none() {
            self.inject();
            self.step();
            self.count(TICK_MS);
            let skipped_ms = self.skip(end_ms);
            self.count(skipped_ms);
        }
        self.last.1 = Some((Cause::NoHolder, ALL_PPM));
        self.count(end_ms.saturating_sub(self.now_ms()));
        let done = self.world.state.rebuilds.iter().filter(|it| matches!(it.stage, RebuildStage::Done(_)));
        Outcome {
            rebuilds: done.fold(0, |count, _| count + 1),
            simulated_ms: self.world.now / MS,
            violation: self.world.checker.violation.as_ref().map(ToString::to_string),
            ..self.outcome
        }
    }

    /// The operator's part: he deploys, waits until all is well, and leaves.
    fn prepare(&mut self) {
        for node in SERVERS.into_iter().chain([WITNESS]) {
            self.boot(node);
        }
        self.until(|run| run.world.state.version == MeshVersion::NEWEST);
        self.until(|run| run.push(RIGHT));
        self.until(|run| {
            let record = run.world.state.databases.get(&run.name);
            record.is_some_and(|it| it.synced.len() + 1 == SERVERS.len()) && run.last.1.is_none()
        });
        self.until(|run| run.world.commit_order(operator(), Act::Away(Some(run.now_ms() + ABSENCE_MS))));
    }

    fn until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        while self.world.checker.violation.is_none() && !is_done(self) {
            self.step();
            if self.now_ms() - BEGAN_UNIX_MS > PREPARATION_MS_MAX {
                self.world.checker.fail("prepares", "the mesh does not become ready".into());
            }
            self.skip(BEGAN_UNIX_MS + PREPARATION_MS_MAX);
        }
    }

    fn push(&mut self, content: &str) -> bool {
        let (base, site) =
            (self.world.state.site_version, site::site(&self.world.plan, site::files(content)));
        assert_eq!(site.check(), [], "the site is valid");
        self.world.commit_order(operator(), Act::Apply { base, site: site.into(), text: String::new() })
    }

    fn now_ms(&self) -> u64 {
        BEGAN_UNIX_MS + self.world.now / MS + self.skipped_ms
    }

    fn boot(&mut self, node: NodeId) {
        if let Some(host) = self.world.hosts.get_mut(&node) {
            // A first start would be one of the previous release.
            (host.lives, host.faults.healthy) = (host.lives.max(1), false);
            host.faults.wall_off_ms = self.skipped_ms.cast_signed();
        }
        self.world.start(node);
        self.stay_awake(0);
    }

    fn stay_awake(&mut self, more_ms: u64) {
        self.busy_until_ms = self.busy_until_ms.max(self.world.now / MS + more_ms + QUIET_AFTER_MS);
    }

    fn inject(&mut self) {
        let now_ms = self.now_ms();
        if let Some(strike) = self.strikes.pop_if(|it| self.left_at_ms + it.at_ms <= now_ms) {
            let Some(victim) = self.strike(strike) else { return self.strikes.push(strike) };
            self.world.checker.log_step(|| format!("FAULT {:?} ({victim})", strike.fault));
            self.outcome.faults.push((strike.at_ms, strike.fault, victim, 0));
            self.stay_awake(0);
        }
        if self.hangs_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            self.leak();
            let holder = self.holder().and_then(|node| self.servers.get_mut(&node));
            holder.into_iter().for_each(|server| server.application.is_hung = true);
        }
    }

    /// Returns the victim, or `None` if the fault cannot strike yet.
    fn strike(&mut self, Strike { fault, choice, .. }: Strike) -> Option<String> {
        let (mut rng, now_ms) = (Rng::new(choice), self.now_ms());
        let running = Vec::from_iter(self.up().into_iter().filter(|node| !self.world.liars.contains(node)));
        let (any, holder) = (running.get(rng.place(running.len())).copied(), self.holder());
        let node = holder.filter(|node| rng.chance(500_000) && running.contains(node)).or(any);
        let victim = node.map(|node| {
            format!(
                "{}{}",
                self.world.state.name_of(node),
                if Some(node) == holder { ", the holder" } else { "" }
            )
        });
        match fault {
            Fault::Loss => {
                self.power_off(node?);
                self.discard(node?);
            }
            Fault::Compromise => self.world.compromise(node?, Attack::Flood),
            Fault::FullDisk => {
                self.world.inject_host_fault(HostFault::FullDisk, node?, true);
                self.stay_awake(REBUILD_AFTER_MS.into());
            }
            Fault::ExpiredToken => self.servers.get_mut(&node?)?.has_token = false,
            Fault::Leak => {
                self.leak();
                return Some("all".into());
            }
            Fault::WrongConfiguration => return self.push("wrong").then(|| "all".into()),
            Fault::ProviderDown => {
                let provider = rng.pick(&PROVIDERS);
                self.hosted_by(provider).into_iter().for_each(|node| self.power_off(node));
                return Some(self.providers.down.insert(provider.into()).clone());
            }
            Fault::ProviderBack => {
                let provider = self.providers.down.take()?;
                for node in self.hosted_by(&provider) {
                    match self.servers.get_mut(&node) {
                        Some(server) => server.restart(now_ms, &mut self.rng),
                        None => self.providers.restart_builder(),
                    }
                    self.boot(node);
                }
                return Some(provider);
            }
        }
        victim
    }

    fn leak(&mut self) {
        let [shortest, longest] = LEAK_MS;
        self.hangs_at_ms = Some(self.now_ms() + self.story_rng.between(shortest, longest));
    }

    fn hosted_by(&self, provider: &str) -> Vec<NodeId> {
        let servers =
            self.servers.iter().filter(|(_, server)| server.provider == provider).map(|(node, _)| *node);
        servers.chain((PROVIDERS.last() == Some(&provider)).then_some(WITNESS)).collect()
    }

    fn power_off(&mut self, node: NodeId) {
        self.world.stop(node, Stop::PowerLoss);
        self.stay_awake(REBUILD_AFTER_MS.into());
    }

    fn discard(&mut self, node: NodeId) {
        self.world.checker.down(node);
        self.world.hosts.remove(&node);
        self.servers.remove(&node);
    }

    fn holder(&self) -> Option<NodeId> {
        self.world.checker.holder(self.world.state.site.endpoints.values().next()?.address)
    }

    /// The servers that run.
    fn up(&self) -> BTreeSet<NodeId> {
        let runs = |node: &NodeId| self.world.hosts.get(node).is_some_and(|host| host.agent.is_some());
        self.servers.keys().copied().filter(runs).collect()
    }

    fn step(&mut self) {
        self.world.run(self.world.now + TICK_MS * MS);
        let (now_ms, before) = (self.now_ms(), self.last);
        let reached = visitors::reach(&self.world, &self.servers, &self.zone, now_ms);
        let primary = reached.ok().and_then(|(holder, _)| self.write(holder));
        let acknowledged_by = self.step_servers();
        let fate = match reached {
            Err(cause) => Some((cause, ALL_PPM)),
            Ok(_) if primary.is_none() || primary != acknowledged_by => Some((Cause::Database, ALL_PPM)),
            Ok((_, astray_ppm)) => (astray_ppm > 0).then_some((Cause::Address, astray_ppm)),
        };
        self.step_providers(now_ms);
        self.last = (self.world.state.applied, fate);
        if self.last != before {
            self.stay_awake(0);
        }
        if fate.map(|(cause, _)| cause) != before.1.map(|(cause, _)| cause) {
            self.world.checker.log_step(|| format!("VISITORS {fate:?}"));
        }
    }

    /// The holder's application begins a commit. Returns the primary that has taken it.
    fn write(&mut self, holder: NodeId) -> Option<NodeId> {
        let record = self.world.hosts.get(&holder)?.disk.state.databases.get(&self.name)?;
        let host =
            self.world.hosts.get(&record.primary).filter(|host| host.agent.is_some() && !host.disk.full)?;
        let postgres = &mut self.servers.get_mut(&host.id)?.postgres;
        let epoch = postgres.open_for().filter(|epoch| *epoch == record.epoch)?;
        if epoch != std::mem::replace(&mut self.checked, epoch) {
            self.outcome.writes_lost =
                self.outcome.writes_lost.max(self.acknowledged.missing_in(postgres.log()?));
        }
        postgres.write();
        Some(host.id)
    }

    /// Returns the primary that has acknowledged a commit.
    fn step_servers(&mut self) -> Option<NodeId> {
        let (up, mut events) = (self.up(), Vec::new());
        let sources: Vec<Source> =
            up.iter().filter_map(|node| self.servers.get(node)?.postgres.source(*node)).collect();
        let mut copies: BTreeMap<NodeId, BTreeMap<NodeId, u64>> = BTreeMap::new();
        for (node, server) in &mut self.servers {
            let Some(view) = view(&self.world, *node, &self.name, server) else { continue };
            let source = sources.iter().find(|source| source.admits(&view));
            if let Some((source, lsn)) = source.zip(server.postgres.follow(source, view.is_full)) {
                copies.entry(source.node).or_default().insert(*node, lsn);
            }
        }
        let mut acknowledged_by = None;
        for (node, server) in &mut self.servers {
            let Some(view) = view(&self.world, *node, &self.name, server) else { continue };
            let commit = server.postgres.confirm(copies.remove(node).unwrap_or_default());
            if let Some(commit) = commit.filter(|_| server.postgres.open_for().is_some()) {
                // A former primary may not acknowledge what its successor lacks.
                self.outcome.writes_lost += u64::from(server.postgres.open_for() < Some(self.checked));
                self.acknowledged.add(commit);
                (self.outcome.writes, acknowledged_by) = (self.outcome.writes + 1, Some(*node));
            }
            server.step(&view, &mut self.zone, &up, &mut events);
            let source = sources.iter().find(|source| source.admits(&view));
            server.postgres.step(&view, source, |peer| up.contains(&peer), &mut events);
            events.drain(..).for_each(|event| self.world.handle(*node, event));
        }
        acknowledged_by
    }

    fn step_providers(&mut self, now_ms: u64) {
        let Some(builder) = self.world.hosts.get(&WITNESS).filter(|host| host.agent.is_some()) else {
            return self.join(now_ms);
        };
        let built = self.providers.build(&builder.disk.state, now_ms);
        built.into_iter().for_each(|event| self.world.handle(WITNESS, event));
        self.join(now_ms);
        for rebuild in &self.world.state.clone().rebuilds {
            if let RebuildStage::Joined(new) = rebuild.stage {
                let has_secrets =
                    RebuildSeen { epoch: rebuild.epoch, ticket: None, is_done: true, problem: None };
                self.world.handle(new, Event::Upkeep(UpkeepEvent::Rebuild(Some(has_secrets)).into()));
            }
        }
    }

    /// Lets a machine join that has booted. Switches off those that are fenced, or that no agent talks to any more.
    fn join(&mut self, now_ms: u64) {
        let state = self.world.state.clone();
        let is_fenced = |node: &NodeId| state.fences.get(node).is_some_and(|it| it.outcome.is_some());
        if let Some(node) =
            self.servers.keys().copied().find(|node| is_fenced(node) || !state.members.contains_key(node))
        {
            self.discard(node);
        }
        let is_ready =
            |it: &Machine| it.joins_at_ms <= now_ms && self.providers.down.as_ref() != Some(&it.provider);
        let Some(at) = self.providers.booting.iter().position(is_ready) else { return };
        let (machine, node) = (self.providers.booting.remove(at), NodeId(state.node_id_max.0 + 1));
        let new = Member { name: machine.replaces.name.clone(), role: machine.replaces.role, ..member(node) };
        if !self.world.commit_order(&key(machine.ticket), Act::Admit(new.into())) {
            // `stead join` is repeated, with pauses that let the coarse pace skip.
            return self.providers.booting.push(Machine { joins_at_ms: now_ms + 10 * MINUTE_MS, ..machine });
        }
        if self.world.state.members.contains_key(&node) {
            let clock =
                Clock { rate: draw_rate(&mut self.rng, false), since: self.world.now, base: 60_000 * MS };
            self.world.hosts.insert(node, Host::new(node, clock, self.world.state.clone()));
            self.servers.insert(node, Server::new(&machine.provider, now_ms, None, &mut self.rng));
            self.boot(node);
        }
    }

    /// Jumps to the next event of a model, if the pace allows it and all is quiet. Returns how far.
    fn skip(&mut self, end_ms: u64) -> u64 {
        let now_ms = self.now_ms();
        if self.outcome.pace == Pace::Whole
            || self.world.now / MS < self.busy_until_ms
            || !self.zone.is_settled(now_ms)
        {
            return 0;
        }
        let up = self.up();
        let of_servers = up.iter().filter_map(|node| self.servers.get(node));
        let deadlines = of_servers
            .flat_map(|server| server.certificate.deadlines_ms().chain(server.postgres.deadline_ms()))
            .chain(self.providers.deadlines_ms())
            .chain(self.hangs_at_ms)
            .chain(self.strikes.last().map(|strike| self.left_at_ms.saturating_add(strike.at_ms)));
        let next_ms = deadlines.filter(|at_ms| *at_ms > now_ms).fold(end_ms, u64::min);
        let skipped_ms = next_ms.saturating_sub(now_ms) / TICK_MS * TICK_MS;
        self.skipped_ms += skipped_ms;
        self.world
            .hosts
            .values_mut()
            .for_each(|host| host.faults.wall_off_ms = self.skipped_ms.cast_signed());
        // Until each core has new reports, it takes the others' clocks for wrong.
        self.busy_until_ms = self.world.now / MS + 3_000;
        skipped_ms
    }

    /// Counts the visitors of this much time as those of the last step.
    fn count(&mut self, span_ms: u64) {
        let Some((cause, share_ppm)) = self.last.1 else { return };
        let down_us = span_ms * share_ppm / 1_000;
        *self.outcome.down_us.entry(cause).or_default() += down_us;
        self.outcome.faults.last_mut().into_iter().for_each(|(.., since_us)| *since_us += down_us);
    }
}

/// `None` while the server is off, or has no site.
fn view<'a>(world: &'a World, me: NodeId, name: &'a Name, server: &Server) -> Option<View<'a>> {
    let host = world.hosts.get(&me).filter(|host| !host.disk.state.site.endpoints.is_empty())?;
    let (now, state, agent) = (host.now(world.now), &*host.disk.state, host.agent.as_ref()?);
    Some(View { me, now, state, agent, name, has_token: server.has_token, is_full: host.disk.full })
}
