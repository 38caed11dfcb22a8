//! The rehearsal of a standby that is in service. Its sandbox has the release already, so only the data is copied.
//!
//! **Invariant.** The standby's own data, containers and units are only read.

use stead_proto::site::values::is_within;

use super::rehearsal::{LONG, Part, Recipe, Rehearsal, SHORT, SITE, calling, packing};
use super::script::{NO_WORDS, Script};
use super::ssh::{Host, RemoteError};

pub(super) const CONTAINERS: &str = include_str!("containers.sh");
const SCRIPT: &str = include_str!("standby.sh");
const DATABASE_SECONDS_MAX: &str = "120";

/// What a takeover would need and start.
#[derive(Debug, Default)]
pub struct Standby {
    pub data: Vec<Part>,
    pub database_units: Vec<String>,
    pub database_containers: Vec<String>,
    pub containers: Vec<String>,
    /// They run in any case.
    pub job_units: Vec<String>,
    /// These run if they are enabled.
    pub other_units: Vec<String>,
}

/// The same with what only the server knows.
#[derive(Debug)]
pub struct Found<'a> {
    standby: &'a Standby,
    pub recipe: Recipe,
    database_directories: Vec<String>,
}

impl Standby {
    /// The sandbox's unit gets these `properties`.
    pub async fn find(&self, host: &Host, properties: &[&str]) -> Result<Found<'_>, RemoteError> {
        let ask = async |step: &str, script: Script| {
            Ok::<_, RemoteError>(host.run(step, script.text(), &[], SHORT).await?.trim_end().to_owned())
        };
        let (mut data, mut database_directories) = (self.data.clone(), Vec::new());
        for unit in &self.database_units {
            database_directories.push(
                ask(&format!("find the data of {unit}"), calling(SITE, "data_directory", &[unit])).await?,
            );
        }
        for name in &self.database_containers {
            database_directories.push(
                ask(&format!("find the data of {name}"), calling(CONTAINERS, "data_of_container", &[name]))
                    .await?,
            );
        }
        data.extend(
            database_directories.iter().map(|path| Part { path: path.clone(), excluded: Vec::new() }),
        );
        let mut recipe = Recipe { numbered_data: data, ..Recipe::default() };
        recipe.properties = properties.iter().map(|property| (*property).into()).collect();
        recipe.containers = [&self.database_containers[..], &self.containers].concat();
        if !recipe.containers.is_empty() {
            let script = calling("", "docker info --format", &["{{.DockerRootDir}}"]);
            recipe.docker_root = Some(ask("ask Docker", script).await?);
        }
        let paths = Vec::from_iter(recipe.numbered_data.iter().map(|part| &part.path));
        let directories =
            ask("find the directories of the data", calling(SITE, "print_directories", &paths)).await?;
        recipe.hidden = to_hide(directories.lines(), recipe.docker_root.as_deref());
        let others = Vec::from_iter(self.other_units.iter().filter(|name| !self.job_units.contains(name)));
        let enabled = ask("ask which units are enabled", calling(SITE, "print_enabled", &others)).await?;
        recipe.units = self.database_units.iter().chain(&self.job_units).cloned().collect();
        recipe.units.extend(enabled.lines().map(String::from));
        Ok(Found { standby: self, recipe, database_directories })
    }
}

impl Found<'_> {
    pub async fn copy(&self, rehearsal: &Rehearsal<'_>) -> Result<(), RemoteError> {
        if let Some(root) = &self.recipe.docker_root {
            // Beside a database lie its earlier copies.
            let data = self
                .recipe
                .numbered_data
                .iter()
                .flat_map(|part| [part.path.clone(), format!("{}.stead", part.path)]);
            let excluded = data.chain([format!("{root}/containers/*/*-json.log*")]).collect();
            let parts = [
                Part { path: root.clone(), excluded },
                Part { path: "/var/lib/containerd".into(), excluded: Vec::new() },
            ];
            rehearsal.send("copy the containers", "numbers", &packing("pack_without_mounts", &parts)).await?;
        }
        rehearsal.copy_code_and_data().await
    }

    /// Returns the complaints of systemd and Docker.
    pub async fn start(&self, rehearsal: &Rehearsal<'_>) -> Result<String, RemoteError> {
        let functions = [SITE, CONTAINERS, SCRIPT].concat();
        rehearsal
            .feed(
                "make the databases writable",
                &calling(&functions, "take_over", &self.database_directories),
                "",
            )
            .await?;
        let mut script = calling(&functions, "load_settings", NO_WORDS);
        if self.recipe.docker_root.is_some() {
            script = script.call("try systemctl start", &["docker.service"]);
        }
        for unit in &self.standby.database_units {
            script = script.call("try systemctl start --", &[unit]);
        }
        for name in &self.standby.database_containers {
            script = script.call("2>&1 start_database", &[name, DATABASE_SECONDS_MAX]);
        }
        script = script.call("start_containers", &self.standby.containers);
        if !self.recipe.units.is_empty() {
            script = script.call("try systemctl start --", &self.recipe.units);
        }
        rehearsal.feed("start the site", &script, "").await
    }

    /// What the copy needs, and what is free for it.
    pub async fn needed_and_free_kb(&self, host: &Host) -> Result<[u64; 2], RemoteError> {
        let docker = self.recipe.docker_root.iter().flat_map(|root| [root, "/var/lib/containerd"]);
        let paths = Vec::from_iter(docker.chain(self.recipe.numbered_data.iter().map(|part| &*part.path)));
        let said =
            host.run("measure the data", calling(SITE, "print_room", &paths).text(), &[], LONG).await?;
        let mut numbers = said.split_whitespace().map(|number| number.parse().unwrap_or_default());
        Ok([(); 2].map(|()| numbers.next().unwrap_or_default()))
    }
}

/// Docker's directory is empty in the sandbox anyhow. One directory within another is mounted after that.
fn to_hide<'a>(directories: impl Iterator<Item = &'a str>, docker_root: Option<&str>) -> Vec<String> {
    let is_of_docker = |path: &str| docker_root.is_some_and(|root| is_within(path, root));
    let mut hidden = Vec::from_iter(directories.filter(|path| !is_of_docker(path)).map(String::from));
    hidden.sort();
    hidden
}
