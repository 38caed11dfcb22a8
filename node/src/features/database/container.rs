//! A database in a Docker container. Its programs run in that container, or while it is stopped in another one of the
//! same image and volumes.
//!
//! **Invariant.** Nothing from the image or its volumes runs outside a container.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Pid;
use serde::Deserialize;
use stead_proto::features::database::bridge::{Bridged, DIRECTORIES, MOUNTED_AT, Product};
use stead_proto::features::database::spec::Installation;
use tokio::process::Command;

use super::error::Error;
use super::program::print;
use crate::host::{containers, docker};

/// Those that the callers of [`Container::command`] may set. The others among them are removed.
const VARIABLES: &str = "DATA SIDE TEXT ROLE KEEP PGHOST PGPORT PGDATABASE PGAPPNAME PGOPTIONS PGUSER LC_ALL \
                         NEW PRIMARY PASSWORD SERVER CLIENT PLAIN DUMP RELEASE AFTER IDS_MIN MYSQL_PWD MYSQL_HOST";
/// The image is looked up each time, because the container may have been replaced.
const RUN: &str = r#"
image=$(docker container inspect --format '{{.Image}}' "$NAME")
exec docker run --rm --network host --volumes-from "$NAME" $VOLUME --log-driver none --no-healthcheck --entrypoint '' $OPTIONS "$image" "$@""#;
const EXEC: &str = r#"exec docker exec $OPTIONS "$NAME" "$@""#;
/// Gives the data directory `$1` to the user `$0` if it is empty, as the image's start script would.
const GIVE: &str = r#"mkdir -p "$1"; [ -n "$(ls -A "$1")" ] || { chown "$0:$(id -g "$0" || echo 0)" "$1"; chmod 700 "$1"; }"#;
/// PostgreSQL's limit for the name of a role.
const NAME_BYTES_MAX: u64 = 63;

pub(super) struct Container {
    pub(super) name: String,
    /// The data directory as the container sees it.
    pub(super) data: PathBuf,
    /// The same as this server sees it.
    pub(super) outer_data: PathBuf,
    /// `SOURCE:TARGET` of a further volume for the programs that run while it is stopped. It has no spaces.
    pub(super) volume: Option<String>,
    /// The user as whom its database runs, as `chown` reads it.
    user: String,
    /// What its programs need of the container's own variables.
    variables: Vec<(&'static str, String)>,
}

/// An item of `docker container inspect`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    config: Settings,
    host_config: Settings,
    #[serde(default)]
    network_settings: Settings,
    mounts: Vec<Mount>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    env: Option<Vec<String>>,
    user: Option<String>,
    network_mode: Option<String>,
    networks: Option<BTreeMap<String, serde_json::Value>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    source: PathBuf,
    destination: PathBuf,
    #[serde(default, rename = "RW")]
    is_writable: bool,
}

impl Container {
    /// `None` if the installation is no container.
    pub(super) async fn find(installation: &Installation) -> Result<Option<Self>, Error> {
        let (Installation::Container(name) | Installation::Bridged(Bridged { container: name, .. })) =
            installation
        else {
            return Ok(None);
        };
        let json = docker::inspect(name).await.map_err(|error| Error::Refused(error.to_string()))?;
        Self::read(name, installation.bridged(), &format!("[{json}]")).map(Some)
    }

    fn read(name: &str, bridged: Option<&Bridged>, json: &str) -> Result<Self, Error> {
        let [inspected]: [Inspected; 1] = serde_json::from_str(json)?;
        let needs =
            |what: &str| Error::Refused(format!("the container {name} needs {what}: see docs/containers.md"));
        let is_postgres = bridged.is_none_or(|bridged| bridged.product == Product::Postgres);
        if let Some(what) = inspected.lack(bridged) {
            return Err(needs(what));
        }
        let (data, user, variables) = if is_postgres {
            let data = inspected.variable("PGDATA=").ok_or_else(|| needs("the variable PGDATA"))?;
            let superuser =
                inspected.superuser().ok_or_else(|| needs("POSTGRES_USER_FILE mounted as one file"))?;
            (data, "postgres", vec![("PGUSER", superuser)])
        } else {
            ("/var/lib/mysql", "mysql", vec![("MYSQL_HOME", MOUNTED_AT.into())])
        };
        let (data, mounts) = (PathBuf::from(data), inspected.mounts.iter());
        let inside = mounts.filter_map(|mount| Some((mount, data.strip_prefix(&mount.destination).ok()?)));
        let (mount, below) = inside
            .min_by_key(|(_, below)| below.as_os_str().len())
            .filter(|(_, below)| bridged.is_some() || below.file_name().is_some())
            .ok_or_else(|| {
                needs(if bridged.is_some() {
                    "its data in a volume"
                } else {
                    "its PGDATA in a subdirectory of a volume"
                })
            })?;
        let outer_data = mount.source.components().chain(below.components()).collect();
        let named = inspected.config.user.as_deref().and_then(|user| user.split(':').next());
        let user = named.filter(|user| !["", "0", "root"].contains(user)).unwrap_or(user).into();
        Ok(Self { name: name.into(), data, outer_data, volume: None, user, variables })
    }

    /// The user and the group of the data directory. A container that has never run gets an empty one first.
    pub(super) async fn owner(&self) -> Result<(u32, u32), Error> {
        let owner = || {
            let found = fs::symlink_metadata(&self.outer_data).ok();
            found.filter(|file| file.is_dir() && file.uid() != 0).map(|file| (file.uid(), file.gid()))
        };
        if owner().is_none() {
            print(
                self.command((0, 0), "/bin/sh".as_ref(), false)
                    .args(["-ec", GIVE, &self.user])
                    .arg(&self.data),
            )
            .await?;
        }
        owner().ok_or_else(|| {
            Error::Refused(format!(
                "{} must be a directory of the database's user",
                self.outer_data.display()
            ))
        })
    }

    pub(super) fn command(&self, (user, group): (u32, u32), program: &Path, is_running: bool) -> Command {
        let own = self.variables.iter().map(|(name, _)| *name);
        let variables =
            String::from_iter(VARIABLES.split_whitespace().chain(own).map(|name| format!(" --env {name}")));
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", if is_running { EXEC } else { RUN }, "docker"]).arg(program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).current_dir("/");
        command.env("NAME", &self.name).envs(self.variables.clone()).env("LC_ALL", "C");
        command.envs(self.volume.as_ref().map(|volume| ("VOLUME", format!("--volume {volume}"))));
        command.env("OPTIONS", format!("--interactive --workdir / --user {user}:{group}{variables}"));
        crate::base::sys::use_service_defaults(&mut command);
        command
    }

    /// `None` if the container does not run.
    pub(super) async fn first_process(&self) -> Result<Option<Pid>, Error> {
        let inspected = containers::Inspected::of(&self.name).await;
        Ok(inspected.map_err(|error| Error::Refused(error.to_string()))?.first_process())
    }

    pub(super) async fn start(&self) -> Result<(), Error> {
        docker::start(&self.name).await.map_err(|error| Error::Refused(error.to_string()))
    }

    pub(super) async fn stop_or_kill_after(&self, seconds: u64) -> Result<(), Error> {
        let stopped = docker::stop_or_kill_after(&self.name, Duration::from_secs(seconds)).await;
        stopped.map_err(|error| Error::Refused(error.to_string()))
    }
}

impl Inspected {
    fn variable(&self, start: &str) -> Option<&str> {
        self.config.env.iter().flatten().rev().find_map(|line| line.strip_prefix(start))
    }

    /// A file is read only if it is a mount itself, as a secret of Compose is. The container cannot put a link in the place of that.
    fn superuser(&self) -> Option<String> {
        let Some(file) = self.variable("POSTGRES_USER_FILE=") else {
            return Some(self.variable("POSTGRES_USER=").unwrap_or("postgres").into());
        };
        let mount = self.mounts.iter().find(|mount| mount.destination == Path::new(file))?;
        let start = fs::File::open(&mount.source).ok()?.take(NAME_BYTES_MAX);
        Some(io::read_to_string(start).ok()?.trim_end_matches('\n').into())
    }

    /// What keeps the relay or the agent from reaching it.
    fn lack(&self, bridged: Option<&Bridged>) -> Option<&'static str> {
        let Some(bridged) = bridged else {
            return (self.host_config.network_mode.as_deref() != Some("host"))
                .then_some("`network_mode: host`");
        };
        let (address, is_postgres) =
            (bridged.network.database().to_string(), bridged.product == Product::Postgres);
        let has_address = |network: &serde_json::Value| {
            network.pointer("/IPAMConfig/IPv4Address").is_some_and(|found| *found == address)
        };
        // Root writes MariaDB's settings there, so the container must not be able to put a link in their place.
        let is_ours = |mount: &Mount| {
            (&*mount.source, &*mount.destination, mount.is_writable)
                == (bridged.directory().as_ref(), MOUNTED_AT.as_ref(), is_postgres)
        };
        let is_whole = self.network_settings.networks.iter().flat_map(BTreeMap::values).any(has_address)
            && self.mounts.iter().any(is_ours)
            && (is_postgres || self.variable("MYSQL_HOME=") == Some(MOUNTED_AT));
        (!is_whole).then_some("stead's Compose override")
    }
}

/// Makes [`Bridged::directory`] if it is missing. The agent's umask would keep the container's user out.
pub(super) fn make_directory(bridged: &Bridged, mode: u32) -> Result<PathBuf, Error> {
    let directory = PathBuf::from(bridged.directory());
    let set = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode));
    let made = fs::create_dir_all(&directory)
        .and_then(|()| set(DIRECTORIES.as_ref(), 0o700))
        .and_then(|()| set(&directory, mode));
    made.map_err(Error::at(&directory)).map(|()| directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outer_data(bridged: Option<&Bridged>, json: &str) -> Result<PathBuf, String> {
        Container::read("db", bridged, json)
            .map(|container| container.outer_data)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_data_must_be_below_its_innermost_volume_and_the_network_that_of_the_host() {
        let read = |data: &str, network: &str| {
            let json = format!(
                r#"[{{"Config": {{"Env": ["PGDATA=/image", "PGDATA={data}"]}}, "HostConfig": {{"NetworkMode": "{network}"}},
                    "Mounts": [{{"Source": "/srv/db", "Destination": "/pg/data"}}, {{"Source": "/other", "Destination": "/pg"}}]}}]"#
            );
            outer_data(None, &json)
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

    #[test]
    fn the_superuser_may_be_named_in_a_secret() {
        let secret = tempfile::NamedTempFile::new().unwrap();
        fs::write(&secret, "shop\n").unwrap();
        let superuser = |mounted_at: &str| {
            let json = serde_json::json!([{
                "Config": { "Env": ["PGDATA=/pg/main", "POSTGRES_USER_FILE=/run/secrets/user"] }, "HostConfig": { "NetworkMode": "host" },
                "Mounts": [{ "Source": "/srv/db", "Destination": "/pg" }, { "Source": secret.path(), "Destination": mounted_at }],
            }]);
            Container::read("db", None, &json.to_string()).ok().map(|container| container.variables)
        };
        assert_eq!(superuser("/run/secrets/user"), Some(vec![("PGUSER", "shop".into())]));
        assert_eq!(superuser("/run/secrets"), None);
    }

    #[test]
    fn a_container_on_a_bridge_needs_each_part_of_the_override() {
        let bridged = Bridged {
            container: "db".into(),
            product: Product::MariaDb,
            network: "10.213.0.0/24".parse().unwrap(),
        };
        let whole = r#"[{"Config": {"Env": ["MYSQL_HOME=/stead"]}, "HostConfig": {},
            "NetworkSettings": {"Networks": {"a": {"IPAMConfig": null}, "b": {"IPAMConfig": {"IPv4Address": "10.213.0.2"}}}},
            "Mounts": [{"Source": "/srv/db", "Destination": "/var/lib/mysql", "RW": true},
                       {"Source": "/var/lib/stead-containers/db", "Destination": "/stead", "RW": false}]}]"#;
        assert_eq!(outer_data(Some(&bridged), whole).unwrap().as_os_str(), "/srv/db");
        for (part, other) in
            [("MYSQL_HOME", "HOME"), ("213.0.2", "213.0.3"), ("false", "true"), ("containers/db", "other")]
        {
            assert!(
                outer_data(Some(&bridged), &whole.replace(part, other)).unwrap_err().contains("override"),
                "{part}"
            );
        }
    }
}
