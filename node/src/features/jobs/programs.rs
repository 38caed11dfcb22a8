//! The units and containers of one endpoint's jobs, by `systemctl` and `docker`.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::features::jobs::permits::KILL_AFTER;
use stead_proto::features::jobs::spec::JobTarget;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::base::program;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Programs {
    units: Vec<String>,
    /// The units that timers start. They are stopped, and never started.
    triggered: Vec<String>,
    containers: Vec<String>,
}

pub(super) struct Found {
    /// Also if that is not known.
    pub(super) is_running: bool,
    pub(super) problem: Option<String>,
}

impl Programs {
    pub(super) const fn is_empty(&self) -> bool {
        self.units.is_empty() && self.containers.is_empty()
    }

    pub(super) fn all_units(&self) -> impl Iterator<Item = &String> {
        self.units.iter().chain(&self.triggered)
    }

    /// Adds a job, and looks at it.
    pub(super) async fn add(&mut self, target: &JobTarget) -> Found {
        let found = match target {
            JobTarget::Unit(unit) => self.add_unit(unit).await,
            JobTarget::Container(name) => {
                self.containers.push(name.clone());
                look_at_container(name).await
            }
        };
        found.unwrap_or_else(|error| Found { is_running: true, problem: Some(error.to_string()) })
    }

    async fn add_unit(&mut self, unit: &str) -> io::Result<Found> {
        self.units.push(unit.into());
        let mut names = vec![unit.to_owned()];
        if let Some(stem) = unit.strip_suffix(".timer") {
            // The usual name is better than none, also if systemd does not answer.
            let named = run("systemctl", ["show", "--value", "--property=Unit", "--", unit])
                .await
                .unwrap_or_default();
            let service = Some(named.trim()).filter(|name| !name.is_empty());
            names.push(service.map_or_else(|| format!("{stem}.service"), String::from));
            self.triggered.extend(names.last().cloned());
        }
        let shown = show(&names).await?;
        let is_missing =
            shown.lines().any(|line| line.starts_with("LoadState=") && line != "LoadState=loaded");
        let problem = is_missing.then(|| format!("{} is missing or masked. Install it", names.join(" or ")));
        Ok(Found { is_running: is_any_running(&shown), problem })
    }

    /// Starts what does not run. A job that fails is tried again next time, and its health check tells of that.
    pub(super) async fn start(&self) {
        let units = self.units.iter().map(|unit| run("systemctl", ["start", "--no-block", "--", unit]));
        let containers = self.containers.iter().map(|name| run("docker", ["start", name]));
        tokio::join!(futures_util::future::join_all(units), futures_util::future::join_all(containers));
    }

    /// Sends SIGKILL after [`KILL_AFTER`], whatever time a unit or a container allows itself.
    pub(super) async fn stop(&self) {
        let (units, seconds) =
            (Vec::from_iter(self.all_units().cloned()), (KILL_AFTER.as_ms() / 1_000).to_string());
        let with_units =
            |words: &'static [&str]| words.iter().copied().chain(units.iter().map(String::as_str));
        let stop_units = async {
            let stopped = async {
                // A web server that requires a job must go on.
                let words = &["stop", "--no-block", "--job-mode=ignore-dependencies", "--"];
                let _ = run("systemctl", with_units(words)).await;
                while are_running(&units).await.unwrap_or(true) {
                    sleep(LOOK_EVERY).await;
                }
            };
            if !units.is_empty() && timeout(Duration::from_millis(KILL_AFTER.as_ms()), stopped).await.is_err()
            {
                let _ = run("systemctl", with_units(&["kill", "--signal=SIGKILL", "--"])).await;
            }
        };
        let containers = self.containers.iter().map(|name| run("docker", ["stop", "-t", &seconds, name]));
        tokio::join!(stop_units, futures_util::future::join_all(containers));
    }
}

/// The holder starts it again, like any job that has stopped.
pub(crate) async fn stop_for_now(target: &JobTarget) {
    let mut programs = Programs::default();
    programs.add(target).await;
    programs.stop().await;
}

pub(super) async fn are_running(units: &[String]) -> io::Result<bool> {
    Ok(is_any_running(&show(units).await?))
}

async fn show(units: &[String]) -> io::Result<String> {
    let words = ["show", "--property=LoadState,ActiveState", "--"];
    run("systemctl", words.into_iter().chain(units.iter().map(String::as_str))).await
}

fn is_any_running(shown: &str) -> bool {
    shown
        .lines()
        .filter_map(|line| line.strip_prefix("ActiveState="))
        .any(|state| !matches!(state, "inactive" | "failed"))
}

async fn look_at_container(name: &str) -> io::Result<Found> {
    let format = "--format={{.State.Running}} {{.HostConfig.RestartPolicy.Name}}";
    let shown = match run("docker", ["container", "inspect", format, name]).await {
        Err(error) if error.to_string().contains("No such") => {
            let problem = format!("there is no container {name}. Make it with `docker compose create`");
            return Ok(Found { is_running: false, problem: Some(problem) });
        }
        shown => shown?,
    };
    let (running, policy) = shown.trim().split_once(' ').unwrap_or((shown.trim(), "no"));
    let problem = (policy != "no").then(|| {
        format!("Docker would start {name} after a reboot. Set `restart: \"no\"`, and run `docker update --restart=no {name}`")
    });
    Ok(Found { is_running: running != "false", problem })
}

pub(super) async fn run<'a>(name: &str, words: impl IntoIterator<Item = &'a str>) -> io::Result<String> {
    program::output_of(Command::new(name).args(words), ANSWER_WITHIN).await
}
