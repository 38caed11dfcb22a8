//! The data directory, the directory beside it, and stead's file of settings.
//!
//! **Invariant.** Root changes only directories that belong to root. Within the data directory it only reads.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::UNIX_EPOCH;

use rustix::process::Pid;
use stead_proto::features::database::bridge::{Bridged, MOUNTED_AT};
use stead_proto::features::database::spec::Installation;
use stead_proto::features::database::{Data, Marker, Record};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::site::values::is_plain_path;
use tokio::process::Command;

use super::dialect::Dialect;
use crate::base::replace::{self, Replacement};
use crate::features::database::container::{Container, make_directory};
use crate::features::database::disk::{Processes, read_text, without_database};
use crate::features::database::error::Error;
use crate::features::database::program::{command_as, print};
use crate::features::database::startup::Supervisor;

/// Where a container has [`Directory::side`] while it makes a new copy.
const INNER_SIDE: &str = "/stead-side";
/// The directory for stead's settings in a container. A missing file would be an error there, and an empty directory is none.
const INCLUDED: &str = "conf.d";
/// How a client reaches the local server.
pub(super) const LOCAL_LOGIN: [&str; 2] = ["--user=mysql", "--protocol=socket"];

pub(super) struct Directory {
    pub(super) dialect: &'static Dialect,
    pub(super) data: PathBuf,
    /// `DATA.stead`, for new copies and replaced data.
    pub(super) side: PathBuf,
    pub(super) container: Option<Container>,
    /// stead's file of settings.
    settings: PathBuf,
    owner: (u32, u32),
    cluster: ClusterId,
    /// The last server process, which spares the search for it.
    known: AtomicI32,
}

impl Directory {
    pub(super) async fn find(
        dialect: &'static Dialect,
        installation: &Installation,
        cluster: ClusterId,
    ) -> Result<Self, Error> {
        let mut container = Container::find(installation).await?;
        let (data, owner) = match &container {
            Some(container) => (container.outer_data.clone(), container.owner().await?),
            None => packaged(dialect).await?,
        };
        // A link is followed, so that new copies are made on the right disk.
        let data = data.canonicalize().unwrap_or_else(|_| data.components().collect());
        if !data.to_str().is_some_and(is_plain_path) || crate::base::disk::ensure_own_parents(&data).is_err()
        {
            let rule = "may have only letters, digits and - _ . @ +, and all directories above it must belong to root";
            return Err(Error::Refused(format!("the directory {data:?} {rule}")));
        }
        let device = |path: &Path| fs::metadata(path).ok().map(|file| file.dev());
        if device(&data).is_some_and(|own| data.parent().and_then(device) != Some(own)) {
            return Err(Error::MountPoint(data));
        }
        let side = data.with_added_extension("stead");
        if let Some(container) = &mut container {
            container.volume = Some(format!("{}:{INNER_SIDE}", side.display()));
        }
        let settings = installation.bridged().map_or(dialect.settings_file.into(), |bridged| {
            Path::new(&bridged.directory()).join(INCLUDED).join("stead.cnf")
        });
        Ok(Self { dialect, data, side, container, settings, owner, cluster, known: 0.into() })
    }

    pub(super) fn command(&self, program: &str) -> Command {
        match &self.container {
            Some(container) => container.command(self.owner, program.as_ref(), self.pid().is_some()),
            None => command_as(self.owner, Path::new(program), Path::new("/usr/sbin")),
        }
    }

    /// [`Self::data`] as these commands see it.
    pub(super) fn inner_data(&self) -> &Path {
        self.container.as_ref().map_or(&self.data, |container| &container.data)
    }

    pub(super) fn supervisor(&self) -> Supervisor<'_> {
        self.container.as_ref().map_or(Supervisor::Systemd(self.dialect.unit), Supervisor::Docker)
    }

    pub(super) fn pid(&self) -> Option<Pid> {
        let (processes, known) = (self.processes(), Pid::from_raw(self.known.load(Ordering::Relaxed)));
        let pid = known.filter(|pid| processes.has(*pid)).or_else(|| processes.all().pop())?;
        self.known.store(pid.as_raw_nonzero().get(), Ordering::Relaxed);
        Some(pid)
    }

    /// The server's options from all files of settings, one on each line.
    pub(super) async fn options(&self) -> Result<String, Error> {
        let program = "my_print_defaults";
        print_options(
            self.dialect,
            if self.container.is_some() { self.command(program) } else { Command::new(program) },
        )
        .await
    }

    pub(super) fn write_settings(&self, me: NodeId) -> Result<(), Error> {
        write_readable(&self.settings, &self.dialect.settings(me))
    }

    pub(super) fn remove_settings(&self) -> Result<(), Error> {
        fs::remove_file(&self.settings).map_err(Error::at(&self.settings))
    }

    pub(super) fn local_client(&self, program: &str) -> Command {
        let mut client = self.command(program);
        client.args(LOCAL_LOGIN);
        client
    }

    pub(super) fn processes(&self) -> Processes<'_> {
        Processes { data: &self.data, names: ["mariadbd", "mysqld"] }
    }

    /// The data has no identifier, so stead takes the time at which the directory was made, and keeps it in the marker.
    pub(super) fn inspect(&self) -> Result<Data, Error> {
        let Some(schema) = fs::symlink_metadata(self.data.join("mysql")).ok().filter(fs::Metadata::is_dir)
        else {
            return without_database(&self.data);
        };
        let born = schema
            .created()
            .ok()
            .and_then(|at| at.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok());
        let (marker, system_id) = self.marker().unzip();
        let system_id = system_id.or(born).unwrap_or(schema.ino());
        Ok(Data::Present { system_id, marker, starts_read_only: self.settings.exists() })
    }

    pub(super) fn marker_text(&self, record: &Record) -> String {
        format!("{} {} {} {}", self.cluster, record.epoch, record.primary.0, record.system_id)
    }

    /// The epochs of another mesh mean nothing here.
    pub(super) fn marker(&self) -> Option<(Marker, u64)> {
        let text = read_text(&self.data.join("stead.epoch"))?;
        let mut numbers = text
            .strip_prefix(&self.cluster.to_string())?
            .split_whitespace()
            .map_while(|number| number.parse().ok());
        Some((Marker { epoch: numbers.next()?, primary: NodeId(numbers.next()?) }, numbers.next()?))
    }

    /// Makes [`Self::side`] if it is missing.
    pub(super) fn make_side(&self) -> Result<(), Error> {
        let made = fs::create_dir_all(&self.side)
            .and_then(|()| fs::set_permissions(&self.side, Permissions::from_mode(0o711)));
        made.map_err(Error::at(&self.side))
    }

    /// An empty directory for a new copy: as this server sees it, and as commands do while the database is stopped.
    pub(super) fn make_new(&self) -> Result<[PathBuf; 2], Error> {
        let (new, (user, group)) = (self.side.join("new"), self.owner);
        let made =
            DirBuilder::new().mode(0o700).create(&new).and_then(|()| chown(&new, Some(user), Some(group)));
        made.map_err(Error::at(&new))?;
        let inner = if self.container.is_some() { Path::new(INNER_SIDE).join("new") } else { new.clone() };
        Ok([new, inner])
    }

    /// Moves the data to `old` in [`Self::side`], and `new` into its place.
    pub(super) fn replace_with(&self, new: &Path, old: &str) -> Result<(), Error> {
        let sync = || io::Result::Ok(rustix::fs::syncfs(File::open(&self.side)?)?);
        let replace = || {
            sync()?;
            if self.data.exists() {
                fs::rename(&self.data, self.side.join(old))?;
            }
            fs::rename(new, &self.data).and_then(|()| sync())
        };
        replace().map_err(Error::at(&self.data))
    }
}

/// Where the server keeps its data if no setting names a place. That differs between distributions.
async fn compiled_default(dialect: &Dialect, owner: (u32, u32)) -> Result<PathBuf, Error> {
    let mut server = command_as(owner, Path::new(dialect.server), Path::new("/usr/sbin"));
    let help = print(server.args(["--no-defaults", "--help", "--verbose"])).await?;
    let found = help.lines().find_map(|line| line.strip_prefix("datadir ")).map(|path| path.trim().into());
    found.ok_or_else(|| {
        Error::Refused(format!(
            "{} does not tell its data directory: set `datadir` in its settings",
            dialect.server
        ))
    })
}

/// The container starts with these files, which give the agent its account. The image's root may have a random password.
pub(super) fn prepare_container(dialect: &Dialect, bridged: &Bridged) -> Result<(), Error> {
    let directory = make_directory(bridged, 0o755)?;
    let included = directory.join(INCLUDED);
    let made = fs::create_dir_all(&included)
        .and_then(|()| fs::set_permissions(&included, Permissions::from_mode(0o755)));
    made.map_err(Error::at(&included))?;
    let (group, plugin) = (dialect.server, dialect.account_plugin);
    write_readable(
        &directory.join("account.sql"),
        &format!("set sql_log_bin = 0;\n{};\n", dialect.account.replace("; ", ";\n")),
    )?;
    write_readable(
        &directory.join("my.cnf"),
        &format!(
            "[{group}]\ninit_file = {MOUNTED_AT}/account.sql\n{plugin}\n!includedir {MOUNTED_AT}/{INCLUDED}\n"
        ),
    )
}

/// The server reads the file as its own user, whatever the agent's umask is.
fn write_readable(path: &Path, text: &str) -> Result<(), Error> {
    let write = || {
        let mut replacement = Replacement::of(path);
        let file = replacement.create(replace::PUBLIC)?;
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all(text.as_bytes())?;
        replacement.commit()
    };
    match read_text(path).filter(|before| before == text).map_or_else(write, |_| Ok(())) {
        // The agent's unit opens only directories that exist at its start.
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => Err(Error::Refused(format!(
            "{} is read-only for the agent. Run `systemctl restart stead`",
            path.display()
        ))),
        result => result.map_err(Error::at(path)),
    }
}

async fn print_options(dialect: &Dialect, mut my_print_defaults: Command) -> Result<String, Error> {
    print(my_print_defaults.arg(dialect.options_argument).env_remove("HOME")).await
}

/// The data directory of a distribution's package, and its owner.
async fn packaged(dialect: &Dialect) -> Result<(PathBuf, (u32, u32)), Error> {
    let id = async |flag| {
        Ok::<u32, Error>(serde_json::from_str(&print(Command::new("id").args([flag, "mysql"])).await?)?)
    };
    let options = print_options(dialect, Command::new("my_print_defaults")).await?;
    let owner = (id("-u").await?, id("-g").await?);
    match options.lines().rev().find_map(|line| line.strip_prefix("--datadir=")) {
        Some(named) => Ok((named.into(), owner)),
        None => Ok((compiled_default(dialect, owner).await?, owner)),
    }
}
