//! PostgreSQL in a Docker container. Its programs run in that container, or while it is stopped in another one of the
//! same image and volumes.
//!
//! **Invariant.** Nothing from the image or its volumes runs outside a container.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use tokio::process::Command;

use crate::features::database::error::Error;
use crate::features::database::program::print;

/// Those that the callers of [`Container::command`] may set.
const VARIABLES: &str = "DATA SIDE TEXT ROLE KEEP PGHOST PGPORT PGDATABASE PGAPPNAME PGOPTIONS PGUSER LC_ALL";
/// The image is looked up each time, because the container may have been replaced.
const RUN: &str = r#"
image=$(docker container inspect --format '{{.Image}}' "$NAME")
exec docker run --rm --network host --volumes-from "$NAME" --log-driver none --no-healthcheck --entrypoint '' $OPTIONS "$image" "$@""#;
const EXEC: &str = r#"exec docker exec $OPTIONS "$NAME" "$@""#;

pub(super) struct Container {
    pub(super) name: String,
    /// The data directory as the container sees it.
    pub(super) data: PathBuf,
    superuser: String,
}

/// An item of `docker container inspect`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    config: Settings,
    host_config: Settings,
    mounts: Vec<Mount>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    env: Option<Vec<String>>,
    network_mode: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    source: PathBuf,
    destination: PathBuf,
}

impl Container {
    /// Also returns the data directory as this server sees it.
    pub(super) async fn find(name: &str) -> Result<(Self, PathBuf), Error> {
        let json = print(Command::new("docker").args(["container", "inspect", name])).await?;
        Self::read(name, &json)
    }

    fn read(name: &str, json: &str) -> Result<(Self, PathBuf), Error> {
        let [Inspected { config, host_config, mounts }] = serde_json::from_str(json)?;
        let needs =
            |what| Error::Refused(format!("the container {name} needs {what}: see docs/databases.md"));
        if host_config.network_mode.as_deref() != Some("host") {
            return Err(needs("`network_mode: host`"));
        }
        let variable = |start| config.env.iter().flatten().rev().find_map(|line| line.strip_prefix(start));
        let data = PathBuf::from(variable("PGDATA=").ok_or_else(|| needs("the variable PGDATA"))?);
        let inside =
            mounts.iter().filter_map(|mount| Some((mount, data.strip_prefix(&mount.destination).ok()?)));
        let (mount, below) = inside
            .min_by_key(|(_, below)| below.as_os_str().len())
            .filter(|(_, below)| below.file_name().is_some())
            .ok_or_else(|| needs("its PGDATA in a subdirectory of a volume"))?;
        let (outside, superuser) =
            (mount.source.join(below), variable("POSTGRES_USER=").unwrap_or("postgres").into());
        Ok((Self { name: name.into(), data, superuser }, outside))
    }

    pub(super) fn command(&self, (user, group): (u32, u32), program: &Path, is_running: bool) -> Command {
        let variables = VARIABLES.replace(' ', " --env ");
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", if is_running { EXEC } else { RUN }, "docker"]).arg(program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).current_dir("/");
        command.envs([("NAME", &self.name), ("PGUSER", &self.superuser)]).env("LC_ALL", "C");
        command.env("OPTIONS", format!("--interactive --workdir / --user {user}:{group} --env {variables}"));
        crate::base::sys::use_service_defaults(&mut command);
        command
    }

    /// Runs a subcommand of `docker` for this container.
    pub(super) async fn control(&self, arguments: &[&str]) -> Result<(), Error> {
        print(Command::new("docker").args(arguments).arg(&self.name)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_must_be_below_its_innermost_volume_and_the_network_that_of_the_host() {
        let read = |data: &str, network: &str| {
            let json = format!(
                r#"[{{"Config": {{"Env": ["PGDATA=/image", "PGDATA={data}"]}}, "HostConfig": {{"NetworkMode": "{network}"}},
                    "Mounts": [{{"Source": "/srv/db", "Destination": "/pg/data"}}, {{"Source": "/other", "Destination": "/pg"}}]}}]"#
            );
            Container::read("db", &json).map(|(_, outside)| outside).map_err(|error| error.to_string())
        };
        assert_eq!(read("/pg/data/main", "host").unwrap(), Path::new("/srv/db/main"));
        for (data, network, advice) in [
            ("/pg/data/", "host", "subdirectory"),
            ("/tmp/a", "host", "subdirectory"),
            ("/pg/a", "bridge", "network_mode"),
        ] {
            assert!(read(data, network).unwrap_err().contains(advice), "{data}");
        }
    }
}
