//! The units and containers of one endpoint's jobs, by systemd and Docker.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use stead_proto::features::jobs::permits::{FINISH_MAX, KILL_AFTER};
use stead_proto::features::jobs::spec::JobTarget;
use tokio::time::{Instant, sleep, timeout};

use super::control::run;
use super::order::{self, Described};
use super::stop_timeouts;
use crate::host::containers::Inspected;
use crate::host::docker;
use crate::host::recent::Freshness;
use crate::host::units::Unit;

pub(super) const FINISH_WITHIN: Duration = Duration::from_millis(FINISH_MAX.as_ms());
const GRACE: Duration = Duration::from_millis(KILL_AFTER.as_ms());
/// Of that time, the other jobs get so much before the stores are told to stop too.
const HEAD_START: Duration = Duration::from_millis(KILL_AFTER.as_ms() / 2);
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Programs {
    units: Vec<String>,
    /// The units that timers start. They are stopped, and never started.
    triggered: Vec<String>,
    containers: Vec<String>,
    /// The units and containers among these that are left to save their data when they stop: each Redis of a `redis` section.
    #[serde(default)]
    stores: Vec<String>,
    /// The other stores: see [`order`].
    #[serde(default)]
    started_first: Vec<String>,
    #[serde(default)]
    stopped_last: Vec<String>,
    #[serde(default)]
    container_ids: Vec<String>,
    #[serde(default)]
    pub(super) starts_once: bool,
    /// Whether a guard should begin to freeze them at the end of the lease.
    #[serde(default)]
    pub(super) freezes: bool,
}

pub(super) struct Found {
    /// Also if that is not known.
    pub(super) is_running: bool,
    /// While it runs: what tells this run from the next.
    pub(super) run: Option<String>,
    pub(super) problem: Option<String>,
    described: Option<Described>,
}

/// The jobs in the order of their stop.
struct Waves {
    applications: Programs,
    stores: Programs,
    /// These are never killed for being slow.
    saving_stores: Programs,
}

impl Programs {
    pub(super) const fn is_empty(&self) -> bool {
        self.units.is_empty() && self.containers.is_empty()
    }

    pub(super) fn all_units(&self) -> impl Iterator<Item = &String> {
        self.units.iter().chain(&self.triggered)
    }

    /// A job that was added is then left to save, instead of being killed.
    pub(super) fn set_store(&mut self, target: &JobTarget) {
        self.stores.push(target.name().into());
    }

    pub(super) fn is_store(&self, name: &str) -> bool {
        self.stores.iter().any(|store| store == name)
    }

    pub(super) fn starts_first(&self, name: &str) -> bool {
        self.is_store(name) || self.started_first.iter().any(|store| store == name)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.units.iter().chain(&self.containers)
    }

    pub(super) fn units(&self) -> &[String] {
        &self.units
    }

    pub(super) fn containers(&self) -> &[String] {
        &self.containers
    }

    /// Looks at all jobs at the same time, because visitors may wait for the answer.
    pub(super) async fn look_at(targets: &[&JobTarget], freshness: Freshness) -> (Self, Vec<Found>) {
        let looks = Vec::from_iter(targets.iter().map(|target| Self::look_at_one(target, freshness)));
        let (mut all, mut results) = (Self::default(), Vec::new());
        let mut described = Vec::new();
        for (target, (one, mut found)) in targets.iter().zip(join_all(looks).await) {
            described.extend(found.described.take().map(|job| (target.name().to_owned(), job)));
            all.units.extend(one.units);
            all.triggered.extend(one.triggered);
            all.containers.extend(one.containers);
            all.container_ids.extend(one.container_ids);
            results.push(found);
        }
        let order = order::of(&described);
        all.started_first = order.started_first;
        all.stopped_last = order.stopped_last;
        (all, results)
    }

    async fn look_at_one(target: &JobTarget, freshness: Freshness) -> (Self, Found) {
        let mut one = Self::default();
        let found = match target {
            JobTarget::Check => Ok(Found { is_running: false, run: None, problem: None, described: None }),
            JobTarget::Unit(unit) => one.add_unit(unit, freshness).await,
            JobTarget::Container(name) => {
                one.containers.push(name.clone());
                look_at_container(name, freshness, &mut one.container_ids).await
            }
        };
        let unknown = |error: io::Error| Found {
            is_running: true,
            run: None,
            problem: Some(error.to_string()),
            described: None,
        };
        (one, found.unwrap_or_else(unknown))
    }

    async fn add_unit(&mut self, name: &str, freshness: Freshness) -> io::Result<Found> {
        self.units.push(name.into());
        let (unit, mut names, mut all) = (Unit::of(name, freshness).await, name.to_owned(), Vec::new());
        if let Some(stem) = name.strip_suffix(".timer") {
            // The usual name is better than none, also if systemd does not answer.
            let named = unit.as_ref().ok().and_then(Unit::triggers);
            let service = named.map_or_else(|| format!("{stem}.service"), String::from);
            self.triggered.push(service.clone());
            all.push(Unit::of(&service, freshness).await?);
            names = format!("{name} or {service}");
        }
        let unit = unit?;
        let run = unit.invocation().map(String::from);
        let described = name.ends_with(".service").then(|| Described::Service(unit.clone()));
        all.push(unit);
        let problem =
            all.iter().any(Unit::is_missing).then(|| format!("{names} is missing or masked. Install it"));
        let is_running = all.iter().any(Unit::is_running);
        Ok(Found { is_running, run: run.filter(|_| is_running), problem, described })
    }

    /// Whether a cgroup of this name is that of a job.
    pub(super) fn has_cgroup(&self, name: &str) -> bool {
        self.all_units().any(|unit| unit == name) || self.container_ids.iter().any(|id| name.contains(id))
    }

    pub(super) fn container_ids(&self) -> &[String] {
        &self.container_ids
    }

    /// A container about which Docker has not answered may still run.
    pub(super) fn keep_container_ids(&mut self, earlier: Self) {
        if self.container_ids.len() < self.containers.len() && self.containers == earlier.containers {
            let found = std::mem::replace(&mut self.container_ids, earlier.container_ids);
            self.container_ids.retain(|id| !found.contains(id));
            self.container_ids.extend(found);
        }
    }

    pub(super) async fn is_any_running(&self) -> io::Result<bool> {
        if self.is_any_unit_running().await? {
            return Ok(true);
        }
        for found in join_all(self.containers.iter().map(|name| Inspected::find(name))).await {
            if found?.is_some_and(|container| container.running_since().is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Starts what does not run. A job that fails is tried again next time, and its health check tells of that.
    pub(super) async fn start(&self) {
        let stores = self.only(|name| self.starts_first(name));
        stores.start_together().await;
        let _ = timeout(GRACE, stores.units_started()).await;
        self.only(|name| !self.starts_first(name)).start_together().await;
    }

    /// Kills what has not ended after [`KILL_AFTER`], whatever time a unit or a container allows itself. Stores that save are only asked
    /// to stop.
    pub(super) async fn stop(&self) {
        let Waves { applications, stores, saving_stores } = self.waves();
        let (begun, mut first) = (Instant::now(), Box::pin(applications.stop_within(GRACE)));
        let have_ended = timeout(HEAD_START, &mut first).await.is_ok();
        let rest_of_first = async {
            if !have_ended {
                first.await;
            }
            saving_stores.ask_to_stop().await;
        };
        tokio::join!(rest_of_first, stores.stop_within(GRACE.saturating_sub(begun.elapsed())));
    }

    /// Gives each job the time that it allows itself. Stores come last, because the others may still write to them.
    pub(super) async fn finish(&self) {
        let Waves { applications, stores, saving_stores } = self.waves();
        applications.finish_together().await;
        stores.finish_together().await;
        // If this fails and the store is killed, the move is called off.
        join_all(saving_stores.units.iter().map(|unit| stop_timeouts::lift(unit))).await;
        saving_stores.ask_to_stop().await;
        saving_stores.ended().await;
    }

    /// Undoes what [`Self::finish`] has set.
    pub(super) async fn restore_timeouts(&self) -> io::Result<()> {
        for unit in &self.units {
            stop_timeouts::restore(unit).await?;
        }
        Ok(())
    }

    /// A thaw then lets only the stores run.
    pub(super) async fn kill_frozen(&self) {
        let others = self.only(|name| !self.is_store(name));
        let kill_units = async {
            // Otherwise systemd would restart them.
            others.ask_units_to_stop().await;
            others.tell_units(&["kill", "--signal=SIGKILL", "--"]).await;
        };
        let containers = others.containers.iter().map(|name| docker::kill(name, "KILL"));
        tokio::join!(kill_units, join_all(containers));
    }

    /// For a store that has had its time.
    pub(super) async fn kill(&self) {
        self.stop_within(Duration::ZERO).await;
    }

    fn waves(&self) -> Waves {
        let stops_last = |name: &str| self.stopped_last.iter().any(|store| store == name);
        Waves {
            applications: self.only(|name| !self.is_store(name) && !stops_last(name)),
            stores: self.only(|name| !self.is_store(name) && stops_last(name)),
            saving_stores: self.only(|name| self.is_store(name)),
        }
    }

    fn only(&self, is_wanted: impl Fn(&str) -> bool) -> Self {
        let of = |all: &[String]| all.iter().filter(|name| is_wanted(name)).cloned().collect();
        Self {
            units: of(&self.units),
            triggered: of(&self.triggered),
            containers: of(&self.containers),
            ..Self::default()
        }
    }

    async fn start_together(&self) {
        let units = self.units.iter().map(|unit| run("systemctl", ["start", "--no-block", "--", unit]));
        let containers = self.containers.iter().map(|name| docker::start(name));
        tokio::join!(join_all(units), join_all(containers));
    }

    /// The caller sets the deadline.
    async fn units_started(&self) {
        for unit in &self.units {
            while Unit::of(unit, Freshness::Recent).await.is_ok_and(|unit| unit.state() == "activating") {
                sleep(LOOK_EVERY).await;
            }
        }
    }

    async fn finish_together(&self) {
        let containers = self.containers.iter().map(|name| docker::stop(name, FINISH_WITHIN));
        tokio::join!(self.ask_units_to_stop(), join_all(containers));
        self.ended().await;
        if timeout(GRACE, self.stop_leftovers()).await.is_err() {
            self.tell_units(&["kill", "--signal=SIGKILL", "--"]).await;
        }
    }

    async fn ask_to_stop(&self) {
        // `docker stop` would kill it after ten seconds.
        let containers = self.containers.iter().map(|name| docker::kill(name, "TERM"));
        tokio::join!(self.ask_units_to_stop(), join_all(containers));
    }

    async fn ask_units_to_stop(&self) {
        // A web server that requires a job must go on.
        self.tell_units(&["stop", "--no-block", "--job-mode=ignore-dependencies", "--"]).await;
    }

    async fn stop_within(&self, grace: Duration) {
        let stop_units = async {
            self.ask_units_to_stop().await;
            self.units_ended().await;
            self.stop_leftovers().await;
        };
        let stop_or_kill_units = async {
            if timeout(grace, stop_units).await.is_err() {
                self.tell_units(&["kill", "--signal=SIGKILL", "--"]).await;
            }
        };
        let containers = self.containers.iter().map(|name| docker::stop_or_kill_after(name, grace));
        tokio::join!(stop_or_kill_units, join_all(containers));
    }

    /// A unit with `KillMode=process`, such as cron, ends without its children. Its cgroup stays until they have ended too.
    async fn stop_leftovers(&self) {
        let words = ["show", "--value", "--property=ControlGroup", "--"];
        let question = Vec::from_iter(words.into_iter().chain(self.all_units().map(String::as_str)));
        let mut is_told = false;
        while self.all_units().next().is_some()
            && run("systemctl", question.clone()).await.is_ok_and(|cgroups| !cgroups.trim().is_empty())
        {
            if !std::mem::replace(&mut is_told, true) {
                self.tell_units(&["kill", "--signal=SIGTERM", "--"]).await;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn tell_units(&self, words: &[&str]) {
        if self.all_units().next().is_some() {
            let units = self.all_units().map(String::as_str);
            let _ = run("systemctl", Vec::from_iter(words.iter().copied().chain(units))).await;
        }
    }

    /// The caller sets the deadline of this and the next.
    async fn ended(&self) {
        self.units_ended().await;
        join_all(self.containers.iter().map(|name| docker::wait(name, FINISH_WITHIN))).await;
    }

    async fn units_ended(&self) {
        while self.is_any_unit_running().await.unwrap_or(true) {
            sleep(LOOK_EVERY).await;
        }
    }

    async fn is_any_unit_running(&self) -> io::Result<bool> {
        Unit::is_any_running(&Vec::from_iter(self.all_units().map(String::as_str))).await
    }
}

/// Gives it the time to save.
pub(super) async fn stop_store(target: &JobTarget) {
    let (programs, _) = Programs::look_at_one(target, Freshness::New).await;
    programs.ask_to_stop().await;
    if timeout(FINISH_WITHIN, programs.ended()).await.is_err() {
        programs.kill().await;
    }
}

async fn look_at_container(name: &str, freshness: Freshness, ids: &mut Vec<String>) -> io::Result<Found> {
    let Some(container) = Inspected::find_with(name, freshness).await? else {
        let problem = format!("there is no container {name}. Make it with `docker compose create`");
        return Ok(Found { is_running: false, run: None, problem: Some(problem), described: None });
    };
    ids.push(container.id.clone());
    let run = container.running_since().map(String::from);
    let problem = (container.restart_policy() != "no").then(|| {
        format!("Docker would start {name} after a reboot. Set `restart: \"no\"`, and run `docker update --restart=no {name}`")
    });
    Ok(Found { is_running: run.is_some(), run, problem, described: Some(Described::Container(container)) })
}
