//! PostgreSQL's data directory, as root sees it.
//!
//! **Invariant.** Root only reads in the data directory. All changes are made as PostgreSQL's user, in `scripts.rs` and `orderly_restart.rs`.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::process::Pid;
use stead_proto::features::database::bridge::{Bridged, MOUNTED_AT};
use stead_proto::features::database::spec::{Installation, cluster_of_unit};
use stead_proto::features::database::{Data, Marker};
use stead_proto::id::{ClusterId, NodeId};
use tokio::process::Command;

use super::clusters::current_unit;
use crate::features::database::container::{Container, make_directory};
use crate::features::database::disk::{Processes, read, read_text, without_database};
use crate::features::database::error::Error;
use crate::features::database::program::{command_as, print};
use crate::features::database::startup::Supervisor;

pub(super) const PACKAGES: &str = "/usr/lib/postgresql";
/// Where `pg_control` has its state, after the system identifier and two versions.
const STATE_AT: usize = 16;
/// Shut down, shut down in recovery, and shutting down: see `DBState` in PostgreSQL's `pg_control.h`.
const STATES_OF_SHUTDOWN: [u32; 3] = [1, 2, 3];

pub(super) struct Directory {
    pub(super) data: PathBuf,
    /// `DATA.stead` or [`Bridged::directory`], for what must not be copied to other servers.
    pub(super) side: PathBuf,
    /// The same as PostgreSQL's programs see it.
    inner_side: PathBuf,
    pub(super) container: Option<Container>,
    owner: (u32, u32),
    cluster: ClusterId,
    /// The last postmaster. In a container, that spares the search for it.
    known: AtomicI32,
}

/// The content of `postmaster.pid`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Postmaster {
    pub(super) pid: Pid,
    pub(super) port: u16,
    pub(super) socket_dir: String,
    pub(super) is_ready: bool,
}

impl Directory {
    /// `installation` must be valid.
    pub(super) async fn find(installation: &Installation, cluster: ClusterId) -> Result<Self, Error> {
        match (installation, Container::find(installation).await?) {
            (Installation::Bridged(bridged), Some(container)) => {
                Self::bridged(bridged, container, cluster).await
            }
            (_, Some(container)) => {
                let (outer, inner_side) = (
                    Self::at(&container.outer_data, None, cluster)?,
                    container.data.with_added_extension("stead"),
                );
                Ok(Self { container: Some(container), inner_side, ..outer })
            }
            (Installation::Directory { data, .. }, None) => Self::at(Path::new(data), None, cluster),
            (Installation::MySql | Installation::Container(_) | Installation::Bridged(_), None) => {
                Err(Error::Refused("this is no PostgreSQL".into()))
            }
            (Installation::Unit(unit), None) => {
                let unit = current_unit(unit);
                let (version, name) = cluster_of_unit(&unit).expect("it was checked");
                let arguments = ["--short", &version.to_string(), name, "show", "data_directory"];
                let data = print(Command::new("pg_conftool").args(arguments)).await?;
                // That user can edit the file that names the data directory.
                let user = serde_json::from_str(&print(Command::new("id").args(["-u", "postgres"])).await?)?;
                Self::at(Path::new(&data), Some(user), cluster)
            }
        }
    }

    async fn bridged(bridged: &Bridged, container: Container, cluster: ClusterId) -> Result<Self, Error> {
        let (owner, side) = (container.owner().await?, make_directory(bridged, 0o700)?);
        chown(&side, Some(owner.0), Some(owner.1)).map_err(Error::at(&side))?;
        let (data, inner_side) = (container.outer_data.clone(), MOUNTED_AT.into());
        Ok(Self { data, side, inner_side, container: Some(container), owner, cluster, known: 0.into() })
    }

    /// Programs will run as the owner of the parent directory. If `user` is given, or `data` belongs to a user
    /// other than root, it must be that user: otherwise a link could have programs run as somebody else.
    fn at(data: &Path, user: Option<u32>, cluster: ClusterId) -> Result<Self, Error> {
        let user = user.or(fs::symlink_metadata(data).ok().map(|file| file.uid()).filter(|uid| *uid != 0));
        // A link is followed, so that new copies are made on the right disk.
        let data = data.canonicalize().unwrap_or_else(|_| data.into());
        let parent = data.parent().unwrap_or(&data);
        let owner = fs::metadata(parent)
            .ok()
            .filter(|file| file.uid() != 0 && user.is_none_or(|user| user == file.uid()))
            .ok_or_else(|| Error::Parent(parent.into()))?;
        if fs::metadata(&data).is_ok_and(|file| file.dev() != owner.dev()) {
            return Err(Error::MountPoint(data));
        }
        let side = data.with_added_extension("stead");
        Ok(Self {
            data,
            inner_side: side.clone(),
            side,
            container: None,
            owner: (owner.uid(), owner.gid()),
            cluster,
            known: 0.into(),
        })
    }

    /// Another cluster of the same user.
    pub(super) fn sibling(&self, data: &Path) -> Result<Self, Error> {
        Self::at(data, Some(self.owner.0), self.cluster)
    }

    /// The user and the group of PostgreSQL.
    pub(super) const fn owner(&self) -> (u32, u32) {
        self.owner
    }

    /// Whether a promotion has left the file with which PostgreSQL refuses to start.
    pub(super) fn is_guarded(&self) -> bool {
        self.data.join("recovery.signal").exists()
    }

    /// Whether `pg_upgrade` has started the server, which nobody else may then use.
    pub(super) fn is_used_by_upgrade(&self) -> bool {
        read_text(&self.data.join("postmaster.opts")).is_some_and(|options| options.contains(" \"-b\""))
    }

    /// A command of PostgreSQL's user. Outside a container, `programs` has those without a path.
    pub(super) fn command(&self, program: &str, programs: &Path) -> Command {
        match &self.container {
            Some(container) => container.command(self.owner, program.as_ref(), self.postmaster().is_some()),
            None => command_as(self.owner, &programs.join(program), programs),
        }
    }

    /// The same for a client that reaches the local server as a superuser.
    pub(super) fn client(&self, program: &str, programs: &Path, postmaster: &Postmaster) -> Command {
        let mut client = self.command(program, programs);
        client.env("PGHOST", &postmaster.socket_dir).env("PGPORT", postmaster.port.to_string());
        client.env("PGDATABASE", "postgres");
        client
    }

    /// [`Self::data`] and [`Self::side`] as these commands see them.
    pub(super) fn inner_paths(&self) -> [PathBuf; 2] {
        let data = self.container.as_ref().map_or(&self.data, |container| &container.data);
        [data.clone(), self.inner_side.clone()]
    }

    pub(super) fn inspect(&self) -> Result<Data, Error> {
        if self.side.join("damaged").exists() {
            return Ok(Data::Damaged);
        }
        if let Some(system_id) =
            read(&self.data.join("global/pg_control")).and_then(|bytes| bytes.first_chunk().copied())
        {
            let starts_read_only = self.data.join("standby.signal").exists();
            return Ok(Data::Present {
                system_id: u64::from_ne_bytes(system_id),
                marker: self.marker(),
                starts_read_only,
            });
        }
        without_database(&self.data)
    }

    pub(super) fn marker_text(&self, marker: Marker) -> String {
        format!("{} {} {}", self.cluster, marker.epoch, marker.primary.0)
    }

    /// The epochs of another mesh mean nothing here.
    pub(super) fn marker(&self) -> Option<Marker> {
        let text = read_text(&self.data.join("stead.epoch"))?;
        let (epoch, primary) = text.strip_prefix(&self.cluster.to_string())?.trim().split_once(' ')?;
        Some(Marker { epoch: epoch.parse().ok()?, primary: NodeId(primary.parse().ok()?) })
    }

    /// `None` if the file is missing, or left by a process that has ended.
    pub(super) fn postmaster(&self) -> Option<Postmaster> {
        let text = read_text(&self.data.join("postmaster.pid"))?;
        let line = |number: usize| text.lines().nth(number - 1).unwrap_or_default().trim();
        let pid = self.process(line(1))?;
        self.known.store(pid.as_raw_nonzero().get(), Ordering::Relaxed);
        let port = line(4).parse().unwrap_or_default();
        Some(Postmaster { pid, port, socket_dir: line(5).into(), is_ready: line(8) == "ready" })
    }

    /// The process of this server that PostgreSQL knows by this number. A container has numbers of its own.
    pub(super) fn process(&self, number: &str) -> Option<Pid> {
        let ours = |pid: i32| Pid::from_raw(pid.max(0)).filter(|pid| self.processes().has(*pid));
        if self.container.is_none() {
            return ours(number.parse().ok()?);
        }
        let has_number = |pid: &Pid| {
            let status =
                fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).unwrap_or_default();
            status
                .lines()
                .any(|line| line.starts_with("NSpid:") && line.split_whitespace().last() == Some(number))
        };
        let known = ours(self.known.load(Ordering::Relaxed)).filter(has_number);
        known.or_else(|| self.processes().all().into_iter().find(has_number))
    }

    pub(super) fn supervisor<'a>(&'a self, unit: Option<&'a str>) -> Supervisor<'a> {
        match (&self.container, unit) {
            (Some(container), _) => Supervisor::Docker(container),
            (None, Some(unit)) => Supervisor::Systemd(unit),
            (None, None) => Supervisor::Nobody,
        }
    }

    pub(super) fn processes(&self) -> Processes<'_> {
        Processes { data: &self.data, names: ["postgres", "postmaster"] }
    }
}

/// Whether the last server in this data directory has ended in order, or is writing its last checkpoint.
pub(super) fn is_shut_down(data: &Path) -> bool {
    let control = read(&data.join("global/pg_control")).unwrap_or_default();
    let state = control.get(STATE_AT..).and_then(|rest| rest.first_chunk().copied());
    state.is_some_and(|state| STATES_OF_SHUTDOWN.contains(&u32::from_ne_bytes(state)))
}

/// Whether the server in this data directory was told to stop.
pub(super) fn is_stopping(data: &Path) -> bool {
    read_text(&data.join("postmaster.pid")).is_some_and(|text| text.lines().nth(7) == Some("stopping"))
}

/// This server's directory with `pg_ctl`, `psql` and the others. For a container, it is that of Debian's newest package.
pub(crate) fn programs_of(installation: &Installation) -> PathBuf {
    let version = match installation {
        Installation::Directory { programs, .. } => return programs.into(),
        Installation::Unit(unit) => cluster_of_unit(&current_unit(unit)).map(|(version, _)| version),
        Installation::Container(_) | Installation::Bridged(_) | Installation::MySql => {
            let all = fs::read_dir(PACKAGES).into_iter().flatten().flatten();
            all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).max()
        }
    };
    format!("{PACKAGES}/{}/bin", version.map_or("VERSION".into(), |version| version.to_string())).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_never_run_as_root_or_as_a_user_that_was_not_expected() {
        let parent = tempfile::tempdir().unwrap();
        let other = fs::metadata(parent.path()).unwrap().uid() + 1;
        for (data, user) in [(Path::new("/missing"), None), (&parent.path().join("main"), Some(other))] {
            assert!(
                matches!(Directory::at(data, user, ClusterId([0; 32])), Err(Error::Parent(_))),
                "{data:?}"
            );
        }
    }
}
