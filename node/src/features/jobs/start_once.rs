//! The guard's part with `start = "once"`. `stead_proto::features::jobs::starts` decides.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use rustix::process::test_kill_process;
use stead_proto::features::jobs::starts::{Run, Starts};
use tokio::task::JoinSet;

use super::control::run;
use super::place::{Place, remove};
use super::programs::Programs;
use crate::base::clock;
use crate::host::containers::Inspected;
use crate::host::recent::Freshness;
use crate::host::units::Unit;
use crate::host::{Root, docker, work};

const LOOK_AT_UNITS_EVERY: Duration = Duration::from_secs(3);
/// Visitors wait meanwhile, so a store that is slower than this starts beside the other jobs.
const STORES_START_WITHIN: Duration = Duration::from_secs(10);
/// Docker is asked only about containers that do not run, and the longer none has changed, the rarer.
const LOOKS_PER_WAIT: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Lasts for as long as the jobs may run without a break.
#[derive(Default)]
pub(super) struct StartOnce {
    /// By the name of the unit or container.
    jobs: BTreeMap<String, Starts>,
    /// Those that have run, as the guard's directory has them.
    recorded: BTreeSet<String>,
    /// The stores whose first start has ended, well or not.
    settled_stores: BTreeSet<String>,
    /// Since when each store is stopped that has run.
    stopped_stores: BTreeMap<String, Instant>,
    begun: Option<Instant>,
    /// Whether the other jobs still waited for a store at the last step.
    waits_for_stores: bool,
    units_seen_at: Option<Instant>,
    inspected: BTreeMap<String, Inspected>,
    /// The containers that do not run, since when, and when to ask about them next.
    stopped: Option<(Vec<String>, Instant, Instant)>,
    /// The containers that Docker is starting. One that depends on another need not wait for the rest.
    starting: BTreeSet<String>,
    starts: JoinSet<String>,
}

impl StartOnce {
    /// Goes on where the last guard has ended, if that has left the jobs running. Otherwise it begins anew.
    pub(super) fn resume(place: &Place) -> io::Result<Self> {
        let mut started = BTreeSet::new();
        if place.marker().exists() {
            // A guard of an earlier release has kept no list, and has had the time to start all.
            started = place.started().unwrap_or_else(|| place.programs().names().cloned().collect());
        }
        place.set_started(&started)?;
        let jobs = started.iter().map(|name| (name.clone(), Starts::resumed(clock::now()))).collect();
        Ok(Self { jobs, settled_stores: started.clone(), recorded: started, ..Self::default() })
    }

    pub(super) async fn step(&mut self, place: &Place, programs: &Programs) {
        // While a store starts, and once more afterwards, no look is put off.
        let was_waiting = self.waits_for_stores;
        self.waits_for_stores = self.must_wait_for_stores(programs);
        if was_waiting {
            self.units_seen_at = None;
            self.stopped = None;
        }
        if self.units_seen_at.is_none_or(|at| at.elapsed() >= LOOK_AT_UNITS_EVERY) {
            self.start_units(place, programs).await;
            self.units_seen_at = Some(Instant::now());
        }
        let is_stopped = |name: &&String| !self.is_alive(name) && !self.starting.contains(*name);
        let stopped = Vec::from_iter(programs.containers().iter().filter(is_stopped).cloned());
        let same = self.stopped.take().filter(|(before, ..)| *before == stopped);
        let (_, since, mut due) = same.unwrap_or((Vec::new(), Instant::now(), Instant::now()));
        if Instant::now() >= due {
            self.start_containers(place, programs, &stopped).await;
            due = Instant::now() + (since.elapsed() / LOOKS_PER_WAIT).min(PAUSE_MAX);
        }
        self.stopped = Some((stopped, since, due));
        self.record(place);
    }

    /// Ends when Docker has answered a start. The next step then asks about the containers at once.
    pub(super) async fn one_has_started(&mut self) {
        let Some(Ok(name)) = self.starts.join_next().await else { return std::future::pending().await };
        self.starting.remove(&name);
    }

    /// The guard's marker must stay while a container may still start.
    pub(super) async fn finish_starts(&mut self) {
        while self.starts.join_next().await.is_some() {}
        self.starting.clear();
    }

    fn must_wait_for_stores(&mut self, programs: &Programs) -> bool {
        let begun = *self.begun.get_or_insert_with(Instant::now);
        let is_starting = |name: &String| programs.starts_first(name) && !self.settled_stores.contains(name);
        begun.elapsed() < STORES_START_WITHIN && programs.names().any(is_starting)
    }

    /// After a failure, the next step tries again.
    fn record(&mut self, place: &Place) {
        let have_run = self.jobs.iter().filter(|(_, starts)| starts.has_run()).map(|(name, _)| name);
        if have_run.clone().eq(&self.recorded) {
            return;
        }
        let have_run = have_run.cloned().collect();
        if place.set_started(&have_run).is_ok() {
            self.recorded = have_run;
        }
    }

    /// Returns whether to start the job now.
    fn decide(&mut self, programs: &Programs, name: &str, run: Run, has_dependencies: bool) -> bool {
        let starts = self.jobs.entry(name.into()).or_insert(Starts::new(clock::now()));
        let has_its_turn = programs.starts_first(name) || !self.waits_for_stores;
        starts.decide(clock::now(), run, has_dependencies && has_its_turn)
    }

    /// What a job's orderly end means. A store is started again if the agent has stopped it to replace its files, or if the operator
    /// seems to have forgotten it: no check may tell that the site needs it.
    fn after_stop(&mut self, place: &Place, programs: &Programs, name: &str) -> Run {
        if !programs.is_store(name) {
            return Run::Stopped;
        }
        let since = *self.stopped_stores.entry(name.into()).or_insert_with(Instant::now);
        let is_forgotten = since.elapsed() >= work::AWAITED_FOR;
        if is_forgotten || place.start_marker(name).exists() { Run::Failed } else { Run::Stopped }
    }

    fn while_running(&mut self, place: &Place, name: &str) -> Run {
        if self.stopped_stores.remove(name).is_some() {
            let _ = remove(&place.start_marker(name));
        }
        Run::Running
    }

    /// systemd restarts a unit by itself. One that it has given up is tried again, unless that may be somebody's doing.
    async fn start_units(&mut self, place: &Place, programs: &Programs) {
        let units = programs.units().iter().map(String::as_str);
        let units =
            Vec::from_iter(units.filter(|unit| programs.starts_first(unit) || !self.waits_for_stores));
        let Ok(found) = try_join_all(units.iter().map(|unit| Unit::of(unit, Freshness::Recent))).await else {
            return;
        };
        let mut wanted = Vec::new();
        for (unit, found) in units.into_iter().zip(found) {
            let run = match found.state() {
                _ if found.is_stopped_in_order() => self.after_stop(place, programs, unit),
                "failed" | "inactive" if programs.is_store(unit) => Run::Failed,
                "failed" if is_unattended() => Run::Failed,
                // One that has ended well may have done its work.
                "failed" | "inactive" | "deactivating" => Run::Stopped,
                _ => self.while_running(place, unit),
            };
            let was_started = self.jobs.contains_key(unit);
            if found.is_active() || (was_started && found.state() == "failed") {
                self.settled_stores.insert(unit.into());
            }
            if self.decide(programs, unit, run, true) {
                wanted.push(unit);
            }
        }
        if !wanted.is_empty() {
            // Its health check tells of one that does not start.
            let _ = run("systemctl", [vec!["start", "--no-block", "--"], wanted].concat()).await;
        }
    }

    async fn start_containers(&mut self, place: &Place, programs: &Programs, names: &[String]) {
        // One that runs may have become healthy.
        let waiting = names.iter().filter(|name| !self.jobs.get(*name).is_some_and(Starts::has_run));
        let waiting = Vec::from_iter(waiting.filter_map(|name| self.inspected.get(name)));
        let is_awaited = |name: &String| {
            self.inspected.get(name).is_some_and(|it| waiting.iter().any(|one| one.waits_for(it)))
        };
        // Docker would answer about a container only after its start.
        let is_asked =
            |name: &&String| names.contains(name) || (is_awaited(name) && !self.starting.contains(*name));
        let asked = Vec::from_iter(programs.containers().iter().filter(is_asked));
        self.inspected.retain(|name, _| programs.containers().contains(name) && !asked.contains(&name));
        for (name, answer) in asked.iter().zip(join_all(asked.iter().map(|name| Inspected::of(name))).await) {
            self.inspected.extend(answer.map(|inspected| ((*name).clone(), inspected)));
        }
        let mut wanted = Vec::new();
        for name in names {
            let Some(container) = self.inspected.get(name) else { continue };
            let has_dependencies = !self.inspected.values().any(|other| container.waits_for(other));
            let is_awaited = self.inspected.values().any(|other| other.waits_for(container));
            let run = match container.first_process() {
                Some(_) => self.while_running(place, name),
                None if container.has_failed() => Run::Failed,
                None => self.after_stop(place, programs, name),
            };
            if run == Run::Running || (run == Run::Failed && self.jobs.contains_key(name)) {
                self.settled_stores.insert(name.clone());
            }
            if self.decide(programs, name, run, has_dependencies) {
                wanted.push((!is_awaited, name.clone()));
            }
        }
        // Docker connects one container after the other to its networks.
        wanted.sort();
        for (_, name) in wanted {
            self.starting.insert(name.clone());
            self.starts.spawn(async move {
                // Its health check tells of one that does not start.
                let _ = docker::start(&name).await;
                name
            });
        }
    }

    fn is_alive(&self, container: &str) -> bool {
        let process = self.inspected.get(container).and_then(Inspected::first_process);
        process.is_some_and(|process| test_kill_process(process).is_ok())
    }
}

fn is_unattended() -> bool {
    work::under_way(&Root::of_this_server()).is_none()
}
