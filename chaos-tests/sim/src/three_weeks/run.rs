//! One run: prepares the mesh, advances the time, and counts the visitors.

use super::certificate::AGE_DAYS;
use super::outcome::{Cause, Outcome};
use super::provider::Providers;
use super::server::{RIGHT, Server};
use super::site::{self, PROVIDERS, SERVERS, WITNESS};
use super::visitors::{self, ALL_PPM};
use super::{ABSENCE_MS, HOUR_MS, Pace, TICK_MS};
use crate::absence::{self, Strike};
use crate::cores::host::BEGAN_UNIX_MS;
use crate::cores::world::World;
use crate::mesh::fixtures::{operator, web};
use crate::mesh::step_log::StepLog;
use crate::models::database::Log;
use crate::models::dns::Zone;
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::certificates::renewal::DAY_S;
use stead_proto::features::rebuild::RebuildStage;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;

pub(super) const MS: u64 = 1_000_000;
/// Longer than the cores' timers that follow a change, except those for a silent server.
const QUIET_AFTER_MS: u64 = 35_000;
const PREPARATION_MS_MAX: u64 = HOUR_MS;

pub(super) struct Run {
    pub(super) world: World,
    pub(super) name: Name,
    /// Without the witness.
    pub(super) servers: BTreeMap<NodeId, Server>,
    pub(super) zone: Zone,
    pub(super) providers: Providers,
    pub(super) strikes: Vec<Strike>,
    /// When the holder's application hangs next.
    pub(super) hangs_at_ms: Option<u64>,
    pub(super) acknowledged: Log,
    /// All that had been acknowledged when a primary began without some of it.
    pub(super) lost: Vec<Log>,
    /// Whether the links between the databases carry nothing.
    pub(super) is_congested: bool,
    /// The epoch of the last primary that was compared with that.
    pub(super) checked: u64,
    skipped_ms: u64,
    /// The log's length and the visitors' fate in the last step.
    last: (u64, Option<(Cause, u64)>),
    /// By the cores' time.
    busy_until_ms: u64,
    pub(super) left_at_ms: u64,
    pub(super) outcome: Outcome,
    pub(super) rng: Rng,
    /// For what both paces must have in common.
    pub(super) story_rng: Rng,
}

impl Run {
    pub(super) fn new(seed: u64, pace: Pace, step_log: StepLog) -> Self {
        let mut rng = Rng::new(seed);
        let (strikes, plan) = (absence::draw(&mut rng), site::plan(&mut rng));
        let world = World::found(&site::genesis(&plan), plan, &mut rng, step_log);
        Self { strikes, ..Self::of(seed, pace, world, &SERVERS, rng) }
    }

    /// The first of `servers` has the data.
    pub(super) fn of(seed: u64, pace: Pace, world: World, servers: &[NodeId], mut rng: Rng) -> Self {
        let [youngest, oldest] = AGE_DAYS.map(|days| days * DAY_S);
        let server = |(node, provider)| {
            let issued_s = BEGAN_UNIX_MS / 1_000 - rng.between(youngest, oldest);
            (node, Server::new(provider, BEGAN_UNIX_MS, Some(issued_s), &mut rng))
        };
        let mut servers: BTreeMap<NodeId, Server> =
            servers.iter().copied().zip(PROVIDERS).map(server).collect();
        servers.values_mut().take(1).for_each(|first| first.postgres.found());
        Self {
            world,
            name: web(),
            servers,
            zone: Zone::default(),
            providers: Providers::new(Rng::new(rng.bits())),
            strikes: Vec::new(),
            hangs_at_ms: None,
            acknowledged: Log::default(),
            lost: Vec::new(),
            is_congested: false,
            checked: 0,
            skipped_ms: 0,
            last: (0, None),
            busy_until_ms: 0,
            left_at_ms: u64::MAX,
            outcome: Outcome::begin(seed, pace),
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
        let done =
            self.world.state.rebuilds.iter().filter(|rebuild| matches!(rebuild.stage, RebuildStage::Done(_)));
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
            record.is_some_and(|record| record.synced.len() + 1 == SERVERS.len()) && run.last.1.is_none()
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

    pub(super) fn push(&mut self, content: &str) -> bool {
        let (base, site) =
            (self.world.state.site_version, site::site(&self.world.plan, site::files(content)));
        assert_eq!(site.check(), [], "the site is valid");
        self.world.commit_order(operator(), Act::Apply { base, site: site.into(), text: String::new() })
    }

    pub(super) fn now_ms(&self) -> u64 {
        BEGAN_UNIX_MS + self.world.now / MS + self.skipped_ms
    }

    pub(super) fn boot(&mut self, node: NodeId) {
        if let Some(host) = self.world.hosts.get_mut(&node) {
            host.faults.healthy = false;
            host.faults.wall_off_ms = self.skipped_ms.cast_signed();
        }
        self.world.start(node);
        self.stay_awake(0);
    }

    pub(super) fn stay_awake(&mut self, more_ms: u64) {
        self.busy_until_ms = self.busy_until_ms.max(self.world.now / MS + more_ms + QUIET_AFTER_MS);
    }

    pub(super) fn discard(&mut self, node: NodeId) {
        self.world.checker.down(node);
        self.world.hosts.remove(&node);
        self.servers.remove(&node);
    }

    /// The servers that run.
    pub(super) fn up(&self) -> BTreeSet<NodeId> {
        let runs = |node: &NodeId| self.world.hosts.get(node).is_some_and(|host| host.agent.is_some());
        self.servers.keys().copied().filter(runs).collect()
    }

    /// Why visitors were not served in the last step, and which share of them.
    pub(super) const fn fate(&self) -> Option<(Cause, u64)> {
        self.last.1
    }

    pub(super) fn step(&mut self) {
        self.world.run(self.world.now + TICK_MS * MS);
        let (now_ms, before) = (self.now_ms(), self.last);
        let reached = visitors::reach(&self.world, &self.servers, &self.zone, now_ms);
        let primary = reached.ok().and_then(|(holder, _)| self.write(holder));
        let acknowledged_by = self.step_servers();
        let fate = match reached {
            Err(cause) => Some((cause, ALL_PPM)),
            Ok((holder, _)) if self.servers.get(&holder).is_some_and(|server| server.is_data_full) => {
                Some((Cause::Disk, ALL_PPM))
            }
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

    /// Jumps to the next event of a model, if the pace allows it and all is quiet. Returns how far.
    pub(super) fn skip(&mut self, end_ms: u64) -> u64 {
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
    pub(super) fn count(&mut self, span_ms: u64) {
        let Some((cause, share_ppm)) = self.last.1 else { return };
        let down_us = span_ms * share_ppm / 1_000;
        *self.outcome.down_us.entry(cause).or_default() += down_us;
        self.outcome.faults.last_mut().into_iter().for_each(|(.., since_us)| *since_us += down_us);
    }
}
