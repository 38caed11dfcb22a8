//! The site that `stead protect` makes, left alone for three weeks. Its operator has not said that he is away, and signs nothing.
//!
//! The faults come in *episodes* of one to four, which overlap. Then the promise is checked, as TigerBeetle's simulator checks liveness:
//!
//! ```text
//! faults begin and end ─▶ they are frozen ─▶ the site must serve ─▶ hours or days ─▶ all end ─▶ the mesh must be whole, and at home
//! ```
//!
//! A broken promise is recorded, and the run goes on. A broken rule of safety ends it.

mod backup;
mod faults;
mod machines;
mod outcome;
mod promise;
mod site;
mod watch;

pub use outcome::{Broken, Episode, Outcome, Summary};

use super::run::{MS, Run};
use super::{ABSENCE_MS, HOUR_MS, MINUTE_MS, Pace, TICK_MS};
use crate::cores::world::World;
use crate::mesh::fixtures::operator;
use crate::mesh::step_log::StepLog;
use crate::rng::Rng;
use faults::Fault;
use machines::Machines;
use site::{NODES, SERVERS};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::order::Act;
use stead_proto::rules::Rule;
use watch::Watch;

/// Planted bugs by name: rules whose absence the runs must detect.
pub const FLAWS: [(&str, Rule); 10] = [
    ("no-late-copy", Rule::LateCopy),
    ("no-growing-wait", Rule::LateCopyWaits),
    ("no-full-disk", Rule::FullDisk),
    ("no-silence", Rule::Silence),
    ("no-hour-for-witness", Rule::WitnessReturns),
    ("no-suspicion", Rule::Suspicion),
    ("no-fresh-holder", Rule::FreshHolder),
    ("no-notice", Rule::Notice),
    ("no-home-again", Rule::HomeAgain),
    ("no-same-machine", Rule::SameMachine),
];

/// Each run has at least so many.
const FAULTS_MIN: usize = 20;
/// The time between two faults of an episode is from one of these ranges.
const PAUSES_MS: [[u64; 2]; 4] = [[0, 2_000], [2_000, 10_000], [10_000, 70_000], [70_000, 150_000]];
/// The same for how long frozen faults go on once the site serves.
const LASTS_MS: [[u64; 2]; 4] =
    [[0, MINUTE_MS], [MINUTE_MS, 10 * MINUTE_MS], [10 * MINUTE_MS, 3 * HOUR_MS], [3 * HOUR_MS, 24 * HOUR_MS]];
/// The same where nothing is promised. Whatever stead does, a longer time would only add to the downtime.
const HOPELESS_MS: [u64; 2] = [30_000, 2 * MINUTE_MS];
/// In a day of frozen faults, a return home that fails is tried twice at once, and then every six hours.
const RELAPSES_MAX: usize = 10;
/// The cores' own clocks skip nothing. So a few episodes run through all of the longest time that a core measures.
const LONG_PAUSE_MS: u64 = 63 * MINUTE_MS;
const LONG_PAUSE_PPM: u64 = 20_000;
/// That of the runs whose last episode has a flood. Only the operator can trust such a server again.
const FLOOD_PPM: u64 = 300_000;

struct Story {
    run: Run,
    machines: Machines,
    watch: Watch,
    /// Those that go on.
    faults: Vec<Fault>,
    episodes: Vec<Episode>,
    /// It draws the faults, and nothing else.
    rng: Rng,
}

/// Runs one seed. Enable [`stead_proto::sign::mock`] first.
#[must_use]
pub fn play(seed: u64, step_log: StepLog) -> Outcome {
    let mut rng = Rng::new(seed);
    let (story_rng, plan) = (Rng::new(rng.bits()), site::plan(&mut rng));
    let mut world = World::found(&site::genesis(&plan), plan, &mut rng, step_log);
    world.restarts_keep_leases = true;
    let mut run = Run::of(seed, Pace::Coarse, world, &SERVERS, rng);
    let machines = Machines::install(&mut run);
    let mut story = Story {
        run,
        machines,
        watch: Watch::default(),
        faults: Vec::new(),
        episodes: Vec::new(),
        rng: story_rng,
    };
    story.protect();
    story.leave_alone();
    Outcome::of(seed, story.episodes, &story.run)
}

impl Story {
    /// The operator's part.
    fn protect(&mut self) {
        for node in NODES {
            self.machines.start_agent(&mut self.run, node);
        }
        let mut is_applied = false;
        while !is_applied && self.is_sound() {
            self.step();
            if self.run.world.state.version == MeshVersion::NEWEST {
                let base = self.run.world.state.site_version;
                let act = Act::Apply { base, site: site::site().into(), text: String::new() };
                is_applied = self.run.world.commit_order(operator(), act);
            }
        }
        if let Err(what) = self.await_wholeness() {
            self.run.world.checker.fail("prepares", what);
        }
        self.run.world.notifications.clear();
        self.run.outcome.down_us.clear();
        self.run.left_at_ms = self.run.now_ms();
    }

    fn leave_alone(&mut self) {
        let end_ms = self.run.left_at_ms + ABSENCE_MS;
        let mut sizes = Vec::new();
        while sizes.iter().sum::<usize>() < FAULTS_MIN {
            sizes.push(self.rng.pick(&[1, 1, 2, 2, 3, 4]));
        }
        let ends_with_flood = self.rng.chance(FLOOD_PPM);
        while let Some(size) = sizes.pop().filter(|_| self.is_sound()) {
            let left = u64::try_from(sizes.len()).unwrap_or_default() + 1;
            let quiet_ms = self.rng.below(2 * end_ms.saturating_sub(self.run.now_ms()) / (left + 1));
            self.pass(quiet_ms);
            self.play_episode(size, ends_with_flood && sizes.is_empty());
        }
        if !ends_with_flood {
            self.pass(end_ms.saturating_sub(self.run.now_ms()));
        }
    }

    fn play_episode(&mut self, size: usize, has_flood: bool) {
        let (began_ms, down_before) = (self.run.now_ms(), self.run.outcome.down());
        let mut episode = Episode { at_ms: began_ms - self.run.left_at_ms, ..Episode::default() };
        let flood_at = has_flood.then(|| self.rng.place(size));
        for place in 0..size {
            let fault = if flood_at == Some(place) { self.draw_flood() } else { self.draw_fault() };
            self.note(&mut episode, began_ms, format!("{fault:?}"));
            episode.faults += 1;
            self.begin(fault);
            self.pause();
            let is_last = place + 1 == size;
            // So the next fault falls into the repair of this one.
            if (!is_last || size > 1) && self.rng.chance(400_000) {
                let place = self.rng.place(self.faults.len());
                if let Some(fault) = self.faults.get(place).copied().filter(|fault| fault.can_end()) {
                    self.note(&mut episode, began_ms, format!("end of {fault:?}"));
                    self.end(fault);
                    self.pause();
                }
            }
        }

        self.freeze_faults(&mut episode);
        if episode.is_promised
            && !has_flood
            && let Err(what) = self.await_record_of_loss()
        {
            episode.broken.push((Broken::Absence, what));
        }
        if episode.is_promised
            && let Err(what) = self.await_absence()
        {
            episode.broken.push((Broken::Absence, what));
        }

        self.note(&mut episode, began_ms, "all end".into());
        for fault in self.faults.clone().into_iter().filter(|fault| fault.can_end()) {
            self.end(fault);
        }
        if !has_flood {
            if let Err(what) = self.await_wholeness() {
                episode.broken.push((Broken::Wholeness, what));
            }
            self.check_that_lost_commits_are_kept();
        }
        episode.down = self.run.outcome.down().saturating_sub(down_before);
        episode.take_messages(std::mem::take(&mut self.run.world.notifications), has_flood);
        self.episodes.push(episode);
    }

    /// No fault begins or ends. The site must come back, and must do so again whenever stead itself takes it down, as by a return home.
    fn freeze_faults(&mut self, episode: &mut Episode) {
        let frozen_ms = self.run.now_ms();
        let end_ms = frozen_ms + self.draw_from(&LASTS_MS);
        let hopeless_end_ms = frozen_ms + self.draw_from(&[HOPELESS_MS]);
        let mut service = self.await_service();
        episode.is_promised = service.is_some();
        let mut relapses = 0;
        while service == Some(Ok(())) && self.run.now_ms() < end_ms && self.is_sound() {
            self.step();
            if self.is_served() {
                self.skip(end_ms);
            } else if relapses < RELAPSES_MAX {
                relapses += 1;
                service = self.await_service();
            } else {
                episode
                    .broken
                    .push((Broken::Rest, format!("stead has taken the site down {relapses} times")));
                return;
            }
        }
        match service {
            Some(Ok(())) => {}
            Some(Err(what)) => episode.broken.push((Broken::Service, what)),
            None if episode.is_promised => {
                episode.broken.push((Broken::Service, "stead has given up a site that served".into()));
            }
            None => self.pass(hopeless_end_ms.saturating_sub(self.run.now_ms())),
        }
    }

    fn note(&self, episode: &mut Episode, began_ms: u64, what: String) {
        self.run.world.checker.log_step(|| format!("FAULT {what}"));
        episode.events.push((self.run.now_ms() - began_ms, what));
    }

    fn pause(&mut self) {
        let is_long = self.rng.chance(LONG_PAUSE_PPM);
        let pause_ms = self.draw_from(&PAUSES_MS);
        self.run_for(pause_ms);
        if is_long && self.faults.iter().any(|fault| fault.silences_witness()) && self.is_served() {
            self.run_for(LONG_PAUSE_MS);
        }
    }

    fn draw_from(&mut self, ranges: &[[u64; 2]]) -> u64 {
        let [shortest, longest] = self.rng.pick(ranges);
        self.rng.between(shortest, longest)
    }

    const fn is_sound(&self) -> bool {
        self.run.world.checker.violation.is_none()
    }

    /// The time for which the cores have run.
    const fn awake_ms(&self) -> u64 {
        self.run.world.now / MS
    }

    /// Skips nothing.
    fn run_for(&mut self, span_ms: u64) {
        let end_ms = self.awake_ms() + span_ms;
        while self.awake_ms() < end_ms && self.is_sound() {
            self.step();
        }
    }

    /// Skips what is quiet.
    fn pass(&mut self, span_ms: u64) {
        let end_ms = self.run.now_ms() + span_ms;
        while self.run.now_ms() < end_ms && self.is_sound() {
            self.step();
            self.skip(end_ms);
        }
    }

    fn skip(&mut self, end_ms: u64) {
        let now_ms = self.run.now_ms();
        let due_ms = self.run.world.state.primary_loss(&self.run.name).and_then(|loss| loss.due_unix_ms);
        let deadlines = self.machines.deadlines_ms().chain(due_ms).filter(|at_ms| *at_ms > now_ms);
        let skipped_ms = self.run.skip(deadlines.fold(end_ms, u64::min));
        self.run.count(skipped_ms);
    }

    fn step(&mut self) {
        self.run.step();
        self.run.count(TICK_MS);
        self.machines.step(&mut self.run);
        self.watch_step();
    }
}
