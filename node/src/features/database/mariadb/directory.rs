//! The data directory, the directory beside it, and stead's file of settings.
//!
//! **Invariant.** Root changes only directories that belong to root. Within the data directory it only reads.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use stead_proto::features::database::{Data, Marker, Record};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::site::values::is_plain_path;
use tokio::process::Command;

use super::dialect::Dialect;
use crate::base::replace::{self, Replacement};
use crate::features::database::disk::{Processes, read_text, without_database};
use crate::features::database::error::Error;
use crate::features::database::program::{command_as, print};

pub(super) struct Directory {
    pub(super) dialect: &'static Dialect,
    pub(super) data: PathBuf,
    /// `DATA.stead`, for new copies and replaced data.
    pub(super) side: PathBuf,
    owner: (u32, u32),
    cluster: ClusterId,
}

impl Directory {
    pub(super) async fn find(dialect: &'static Dialect, cluster: ClusterId) -> Result<Self, Error> {
        let id = async |flag| {
            Ok::<u32, Error>(serde_json::from_str(&print(Command::new("id").args([flag, "mysql"])).await?)?)
        };
        let (options, owner) = (options(dialect).await?, (id("-u").await?, id("-g").await?));
        let data = match options.lines().rev().find_map(|line| line.strip_prefix("--datadir=")) {
            Some(named) => PathBuf::from(named),
            None => compiled_default(dialect, owner).await?,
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
        Ok(Self { dialect, side: data.with_added_extension("stead"), data, owner, cluster })
    }

    pub(super) fn command(&self, program: &str) -> Command {
        command_as(self.owner, Path::new(program), Path::new("/usr/sbin"))
    }

    pub(super) fn local_client(&self, program: &str) -> Command {
        let mut client = self.command(program);
        client.args(["--user=mysql", "--protocol=socket"]);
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
        Ok(Data::Present {
            system_id,
            marker,
            starts_read_only: Path::new(self.dialect.settings_file).exists(),
        })
    }

    pub(super) fn marker_text(&self, record: &Record) -> String {
        format!("{} {} {} {}", self.cluster, record.epoch, record.primary.0, record.system_id)
    }

    /// The epochs of another mesh mean nothing here.
    fn marker(&self) -> Option<(Marker, u64)> {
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

    /// An empty directory for a new copy.
    pub(super) fn make_new(&self) -> Result<PathBuf, Error> {
        let (new, (user, group)) = (self.side.join("new"), self.owner);
        let made =
            DirBuilder::new().mode(0o700).create(&new).and_then(|()| chown(&new, Some(user), Some(group)));
        made.map_err(Error::at(&new)).map(|()| new)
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

/// The server's options from all files of settings, one on each line.
pub(super) async fn options(dialect: &Dialect) -> Result<String, Error> {
    print(Command::new("my_print_defaults").arg(dialect.options_argument).env_remove("HOME")).await
}

pub(super) fn write_settings(dialect: &Dialect, me: NodeId) -> Result<(), Error> {
    let (name, text) = (dialect.settings_file, &dialect.settings(me));
    let path = Path::new(name);
    let write = || {
        let mut replacement = Replacement::of(path);
        let file = replacement.create(replace::PUBLIC)?;
        // The server reads it as its own user, whatever the agent's umask is.
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all(text.as_bytes())?;
        replacement.commit()
    };
    match read_text(path).filter(|before| before == text).map_or_else(write, |_| Ok(())) {
        // The agent's unit opens only directories that exist at its start.
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            Err(Error::Refused(format!("{name} is read-only for the agent. Run `systemctl restart stead`")))
        }
        result => result.map_err(Error::at(path)),
    }
}

pub(super) fn remove_settings(dialect: &Dialect) -> Result<(), Error> {
    fs::remove_file(dialect.settings_file).map_err(Error::at(Path::new(dialect.settings_file)))
}
