//! The guard's part with `start = "once"`. `stead_proto::features::jobs::starts` decides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use rustix::process::test_kill_process;
use stead_proto::features::jobs::starts::{Run, Starts};
use tokio::task::JoinSet;

use super::control::run;
use super::programs::Programs;
use crate::base::clock;
use crate::host::containers::Inspected;
use crate::host::recent::Freshness;
use crate::host::units::Unit;
use crate::host::{Root, docker, work};

const LOOK_AT_UNITS_EVERY: Duration = Duration::from_secs(3);
/// Docker is asked only about containers that do not run, and the longer none has changed, the rarer.
const LOOKS_PER_WAIT: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Lasts for as long as the jobs may run without a break.
#[derive(Default)]
pub(super) struct StartOnce {
    units: BTreeMap<String, Starts>,
    units_seen_at: Option<Instant>,
    containers: BTreeMap<String, Starts>,
    inspected: BTreeMap<String, Inspected>,
    /// The containers that do not run, since when, and when to ask about them next.
    stopped: Option<(Vec<String>, Instant, Instant)>,
    /// The containers that Docker is starting. One that depends on another need not wait for the rest.
    starting: BTreeSet<String>,
    starts: JoinSet<String>,
}

impl StartOnce {
    pub(super) async fn step(&mut self, programs: &Programs) {
        if self.units_seen_at.is_none_or(|at| at.elapsed() >= LOOK_AT_UNITS_EVERY) {
            self.start_units(programs).await;
            self.units_seen_at = Some(Instant::now());
        }
        let is_stopped = |name: &&String| !self.is_alive(name) && !self.starting.contains(*name);
        let stopped = Vec::from_iter(programs.containers().iter().filter(is_stopped).cloned());
        let same = self.stopped.take().filter(|(before, ..)| *before == stopped);
        let (_, since, mut due) = same.unwrap_or((Vec::new(), Instant::now(), Instant::now()));
        if Instant::now() >= due {
            self.start_containers(programs, &stopped).await;
            due = Instant::now() + (since.elapsed() / LOOKS_PER_WAIT).min(PAUSE_MAX);
        }
        self.stopped = Some((stopped, since, due));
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

    /// systemd restarts a unit by itself. One that it has given up is tried again, unless that may be somebody's doing.
    async fn start_units(&mut self, programs: &Programs) {
        let units = programs.units().iter().map(String::as_str);
        let asked = units.clone().map(|unit| Unit::of(unit, Freshness::Recent));
        let Ok(found) = try_join_all(asked).await else { return };
        let mut wanted = Vec::new();
        for (unit, found) in units.zip(found) {
            let run = match found.state() {
                "failed" if is_unattended() => Run::Failed,
                "failed" | "inactive" | "deactivating" => stopped(programs, unit),
                _ => Run::Running,
            };
            if self.units.entry(unit.into()).or_insert(Starts::new(clock::now())).decide(
                clock::now(),
                run,
                true,
            ) {
                wanted.push(unit);
            }
        }
        if !wanted.is_empty() {
            // Its health check tells of one that does not start.
            let _ = run("systemctl", [vec!["start", "--no-block", "--"], wanted].concat()).await;
        }
    }

    async fn start_containers(&mut self, programs: &Programs, names: &[String]) {
        // One that runs may have become healthy.
        let waiting = names.iter().filter(|name| !self.containers.get(*name).is_some_and(Starts::has_run));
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
        for (name, container) in names.iter().filter_map(|name| self.inspected.get_key_value(name)) {
            let run = match container.first_process() {
                Some(_) => Run::Running,
                None if container.has_failed() => Run::Failed,
                None => stopped(programs, name),
            };
            let has_dependencies = !self.inspected.values().any(|other| container.waits_for(other));
            if self.containers.entry(name.clone()).or_insert(Starts::new(clock::now())).decide(
                clock::now(),
                run,
                has_dependencies,
            ) {
                let is_awaited = self.inspected.values().any(|other| other.waits_for(container));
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

/// The agent itself stops a store in order to replace its files.
fn stopped(programs: &Programs, name: &str) -> Run {
    if programs.is_store(name) && work::under_way(&Root::of_this_server()) != Some(work::Work::Tool) {
        Run::Failed
    } else {
        Run::Stopped
    }
}

fn is_unattended() -> bool {
    work::under_way(&Root::of_this_server()).is_none()
}
