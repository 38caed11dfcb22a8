//! Whether a Docker container runs, and if not, whether somebody has stopped it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::process::Pid;
use serde::Deserialize;
use serde_json::Value;

use super::docker;
use super::recent::{Freshness, Recent};
use crate::base::container_definition::{is_unnamed_volume, may_hold_data};
use crate::base::disk::read_json;

/// The exit codes after SIGTERM and SIGKILL, and that of a program which handles the first.
const CODES_OF_STOP: [i64; 3] = [143, 137, 0];

/// A part of `docker container inspect`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Inspected {
    pub(crate) id: String,
    state: State,
    config: Config,
    hostname_path: PathBuf,
    #[serde(default)]
    host_config: Value,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct State {
    status: String,
    running: bool,
    started_at: String,
    pid: i32,
    exit_code: i64,
    health: Option<Value>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    #[serde(default)]
    image: String,
    labels: Option<BTreeMap<String, String>>,
}

/// A part of an entry in Docker's list of containers.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Running {
    names: Vec<String>,
    labels: Option<BTreeMap<String, String>>,
    mounts: Option<Vec<Value>>,
}

impl Running {
    pub(crate) async fn all() -> io::Result<Vec<Self>> {
        let Some(list) = docker::list().await? else { return Ok(Vec::new()) };
        let mut all: Vec<Self> = serde_json::from_str(&list)?;
        // The list leaves out the path of a volume without a name.
        let lacks_path = |mount: &Value| mount["Type"] == "volume" && source_of(mount).is_none();
        for container in all.iter_mut().filter(|it| it.mounts.iter().flatten().any(lacks_path)) {
            match docker::inspect(container.name()).await {
                Err(error) if docker::is_missing(&error) => {}
                inspected => container.mounts = serde_json::from_str::<Self>(&inspected?)?.mounts,
            }
        }
        Ok(all)
    }

    /// Its other names are those of links.
    pub(crate) fn name(&self) -> &str {
        let mut names = self.names.iter().map(|name| name.trim_start_matches('/'));
        names.find(|name| !name.contains('/')).unwrap_or_default()
    }

    pub(crate) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The paths on the server of its volumes without a name that may hold data.
    pub(crate) fn unnamed_volumes(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().flatten().filter_map(|mount| {
            let text = |key: &str| mount.get(key)?.as_str();
            source_of(mount).filter(|_| {
                text("Name").is_some_and(is_unnamed_volume) && text("Destination").is_some_and(may_hold_data)
            })
        })
    }

    /// The paths on the server.
    pub(crate) fn mounts(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().flatten().filter_map(source_of)
    }
}

/// An empty path would stand for the whole server.
fn source_of(mount: &Value) -> Option<&str> {
    mount.get("Source")?.as_str().filter(|path| !path.is_empty())
}

impl Inspected {
    pub(crate) async fn of(name: &str) -> io::Result<Self> {
        Ok(serde_json::from_str(&docker::inspect(name).await?)?)
    }

    /// `None` if there is no such container.
    pub(crate) async fn find(name: &str) -> io::Result<Option<Self>> {
        match Self::of(name).await {
            Err(error) if docker::is_missing(&error) => Ok(None),
            found => found.map(Some),
        }
    }

    /// The same, for those who ask again and again.
    pub(crate) async fn find_with(name: &str, freshness: Freshness) -> io::Result<Option<Arc<Self>>> {
        static RECENT: Recent<u64, Option<Arc<Inspected>>> = Recent::new();
        let stamp = if freshness == Freshness::Recent { docker::changes().await } else { None };
        RECENT.get(name, stamp, async { Ok(Self::find(name).await?.map(Arc::new)) }, Option::is_some).await
    }

    /// Such as `running`, `paused` or `exited`.
    pub(crate) fn status(&self) -> &str {
        &self.state.status
    }

    /// When it was started, if it runs or Docker is about to restart it.
    pub(crate) fn running_since(&self) -> Option<&str> {
        self.state.running.then_some(&self.state.started_at)
    }

    pub(crate) fn restart_policy(&self) -> &str {
        let name = self.host_config.pointer("/RestartPolicy/Name").and_then(Value::as_str);
        name.filter(|name| !name.is_empty()).unwrap_or("no")
    }

    /// `None` unless it runs.
    pub(crate) fn first_process(&self) -> Option<Pid> {
        Pid::from_raw(self.state.pid.max(0))
    }

    /// Whether `unless-stopped` would start it again. Docker's API does not tell, so the answer comes from its own file.
    pub(crate) fn has_failed(&self) -> bool {
        let by_hand = self.is_stopped_by_hand().unwrap_or(CODES_OF_STOP.contains(&self.state.exit_code));
        self.state.status == "exited" && !by_hand
    }

    /// What went wrong at its last end, as a clause. Docker kills so many programs for ignoring SIGTERM that this does not count.
    pub(crate) fn failure(&self) -> Option<String> {
        /// After SIGINT and SIGQUIT, which some images name as their signal to stop.
        const CODES_OF_OTHER_SIGNALS: [i64; 2] = [130, 131];
        let code = self.state.exit_code;
        let is_of_stop = CODES_OF_STOP.contains(&code) || CODES_OF_OTHER_SIGNALS.contains(&code);
        let has_ended_well = code == 0 || (is_of_stop && !self.has_failed());
        (!has_ended_well).then(|| format!("failed (exit code {code})"))
    }

    /// Whether somebody has told it to stop, and it has not ended yet.
    pub(crate) fn is_stopping(&self) -> bool {
        self.state.running && self.is_stopped_by_hand() == Some(true)
    }

    fn is_stopped_by_hand(&self) -> Option<bool> {
        let stored: Value = read_json(&self.hostname_path.with_file_name("config.v2.json"))?;
        stored.get("HasBeenManuallyStopped")?.as_bool()
    }

    pub(crate) fn image(&self) -> &str {
        &self.config.image
    }

    /// Whether its Compose file names anything that it needs.
    pub(crate) fn has_dependencies(&self) -> bool {
        !self.label("depends_on").is_empty()
    }

    pub(crate) fn depends_on(&self, other: &Self) -> bool {
        let is_other = |dependency: &str| dependency.split(':').next() == Some(other.label("service"));
        self.has_dependencies()
            && self.label("project") == other.label("project")
            && self.label("depends_on").split(',').any(is_other)
    }

    pub(crate) fn publishes_ports(&self) -> bool {
        self.host_config.get("PortBindings").and_then(Value::as_object).is_some_and(|ports| !ports.is_empty())
    }

    /// Whether Compose would not start it yet, because of `other`.
    pub(crate) fn waits_for(&self, other: &Self) -> bool {
        let is_running = other.first_process().is_some();
        let is_healthy = other.state.health.as_ref().is_none_or(|health| health["Status"] == "healthy");
        let is_unmet = |dependency: &str| {
            let mut words = dependency.split(':');
            let is_named =
                words.next().is_some_and(|name| !name.is_empty() && name == other.label("service"));
            is_named && !(is_running && (is_healthy || words.next() != Some("service_healthy")))
        };
        self.label("project") == other.label("project") && self.label("depends_on").split(',').any(is_unmet)
    }

    /// The files from which Compose has made it.
    pub(crate) fn compose_files(&self) -> Vec<PathBuf> {
        let variables = format!("{}/.env", self.label("project.working_dir"));
        let named = self.label("project.config_files").split(',').filter(|path| path.starts_with('/'));
        named.chain([&*variables]).map(PathBuf::from).collect()
    }

    fn label(&self, key: &str) -> &str {
        let labels = self.config.labels.as_ref();
        labels.and_then(|all| all.get(&format!("com.docker.compose.{key}"))).map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_waits_for_what_its_compose_file_names() {
        let container = |service: &str, depends_on: &str, pid: i32, health: &str| -> Inspected {
            let labels =
                json!({ "com.docker.compose.service": service, "com.docker.compose.depends_on": depends_on });
            let state = json!({ "Status": "", "Running": pid > 0, "StartedAt": "", "Pid": pid, "ExitCode": 0, "Health": { "Status": health } });
            serde_json::from_value(
                json!({ "Id": "", "State": state, "Config": { "Labels": labels }, "HostnamePath": "" }),
            )
            .unwrap()
        };
        let app = container("app", "cache:service_started:false,queue:service_healthy:false", 0, "");
        for (service, pid, health, waits) in [
            ("cache", 0, "", true),
            ("cache", 7, "starting", false),
            ("queue", 7, "starting", true),
            ("queue", 7, "healthy", false),
            ("other", 0, "", false),
        ] {
            assert_eq!(app.waits_for(&container(service, "", pid, health)), waits, "{service} {health}");
        }
    }
}
