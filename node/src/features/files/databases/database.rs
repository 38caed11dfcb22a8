//! The application's database, of either kind, and the files that stead keeps beside it.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use stead_proto::features::files::RESERVED;
use stead_proto::features::files::spec::FilesSpec;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::Site;
use tokio::process::Command;
use tokio::runtime::Runtime;

use super::redis::{self, Redis};
use super::shell::Connection;
use super::snapshot::Look;
use super::sqlite::Sqlite;
use crate::features::files::redis::settings::LOG_DIRECTORY;
use crate::features::files::sandbox::Purpose;
use crate::features::files::set_aside::TAR_ARGUMENTS;
use crate::features::files::tree::{Tree, Unusable};

/// A backup of an outdated snapshot would pass for a current one. The application could put a link in its place.
const CHECK_SNAPSHOT: &str = r#"
file=.stead-$name.snapshot
[ -f "$file" ] && [ ! -h "$file" ] || { echo 'it has no snapshot' >&2; exit 1; }
[ -z "$(find "$file" -mmin +30)" ] || { echo 'its snapshot has not been current for 30 minutes' >&2; exit 1; }
"#;
/// The lock keeps the agent from using the file for a later snapshot. It may still rename it, for which `tar` exits with 1.
const ARCHIVE_SQLITE: &str = r#"
until [ "$file" -ef /dev/fd/3 ]; do exec 3<"$file"; flock --shared 3 || exit; done
tar --create --absolute-names --dereference --warning=no-file-changed --transform "s|.*|$name|" /dev/fd/3 || [ $? = 1 ]
"#;

pub(super) struct Database {
    pub(super) tree: Arc<Tree>,
    /// The files beside it are named after this.
    pub(super) name: String,
    pub(super) engine: Engine,
}

pub(super) enum Engine {
    Sqlite(Sqlite),
    Redis(Redis),
}

/// The files that stead keeps beside a database.
#[derive(Clone, Copy, Debug)]
pub(super) enum Beside {
    /// What the peers get.
    Snapshot,
    /// A newer one, of changes that are not published.
    Changed,
    Fetched,
    Spare(usize),
    /// A spare that is being made.
    NewSpare,
}

impl Database {
    /// The error completes a sentence that begins with the path of the directory.
    pub(super) fn open(site: &Site, spec: &FilesSpec) -> Result<Self, Unusable> {
        let tree = Arc::new(Tree::open(Path::new(spec.directory()), spec.intake)?);
        let (name, engine) = if spec.is_sqlite() {
            let name = spec.path.rsplit('/').next().unwrap_or_default();
            (name, Engine::Sqlite(Sqlite::new(tree.clone(), name)))
        } else {
            (redis::NAME, Engine::Redis(Redis::new(tree.clone(), site.redis_of(spec).cloned())))
        };
        Ok(Self { tree, name: name.into(), engine })
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.tree.is_same(&other.tree) && self.job() == other.job()
    }

    pub(super) fn beside(&self, which: Beside) -> String {
        let ending = match which {
            Beside::Snapshot => "snapshot",
            Beside::Changed => "changed",
            Beside::Fetched => "fetched",
            Beside::Spare(slot) => &format!("spare{slot}"),
            Beside::NewSpare => "spare",
        };
        format!("{RESERVED}{}.{ending}", self.name)
    }

    /// The name under which changes that no other server has are set aside.
    pub(super) fn name_set_aside(&self, mark: &str) -> String {
        format!("{}.lost-{mark}", self.name)
    }

    pub(super) fn names_set_aside(&self) -> Vec<String> {
        self.tree.names_that_begin(&self.name_set_aside(""))
    }

    /// What tells it from another database in its place: an inode, and its time of birth in Unix nanoseconds if the file system has that.
    pub(super) fn identity(&self) -> Option<(u64, u64)> {
        let found = match &self.engine {
            Engine::Sqlite(sqlite) => sqlite.file().ok()??.metadata().ok()?,
            Engine::Redis(_) => self.tree.about_own(LOG_DIRECTORY)?,
        };
        let born = found
            .created()
            .ok()
            .and_then(|at| at.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok());
        Some((found.ino(), born.unwrap_or_default()))
    }

    /// A copy goes to [`Beside::Changed`].
    pub(super) fn look(&mut self, runtime: &Runtime) -> io::Result<Look> {
        let target = self.beside(Beside::Changed);
        match &mut self.engine {
            Engine::Sqlite(sqlite) => sqlite.look(runtime, &target),
            Engine::Redis(redis) => redis.look(&target),
        }
    }

    /// Keeps the application from writing: with SQLite until the result is dropped, and with Redis until that is started again.
    pub(super) fn lock<'a>(&self, runtime: &'a Runtime) -> io::Result<Option<Connection<'a>>> {
        match &self.engine {
            Engine::Sqlite(sqlite) => sqlite.lock(runtime).map(Some),
            Engine::Redis(redis) => redis.stop(runtime).map(|()| None),
        }
    }

    /// Replaces the content with that of a file beside it.
    pub(super) fn replace(&mut self, runtime: &Runtime, with: Beside) -> io::Result<()> {
        let with = self.beside(with);
        match &mut self.engine {
            Engine::Sqlite(sqlite) => sqlite.replace(runtime, &with),
            Engine::Redis(redis) => redis.replace(runtime, &with),
        }
    }

    const fn job(&self) -> Option<&JobTarget> {
        match &self.engine {
            Engine::Sqlite(_) => None,
            Engine::Redis(redis) => redis.job.as_ref(),
        }
    }
}

/// A script that starts in the directory and gets the database's name, and prints its snapshot as a tar archive with the application's names.
pub(in crate::features::files) fn archive_script(spec: &FilesSpec) -> String {
    if spec.is_sqlite() {
        ["name=$0", CHECK_SNAPSHOT, ARCHIVE_SQLITE].concat()
    } else {
        ["name=", redis::NAME, CHECK_SNAPSHOT, r#"cat "$file""#].concat()
    }
}

/// A command that prints the databases that were set aside as a tar archive.
pub(in crate::features::files) fn set_aside_command(site: &Site, spec: &FilesSpec) -> io::Result<Command> {
    let unusable = |why| io::Error::other(format!("{} {why}", spec.directory()));
    let database = Database::open(site, spec).map_err(unusable)?;
    let mut tar = database.tree.command("tar", Purpose::Archive)?;
    tar.args(TAR_ARGUMENTS).args(database.names_set_aside());
    Ok(tar)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, SystemTime};
    use stead_proto::features::files::spec::{FilesKind, Intake};

    #[test]
    fn an_outdated_snapshot_is_not_backed_up() {
        let (directory, www) = (tempfile::tempdir().unwrap(), || "www".parse().unwrap());
        for (kind, name, path) in [
            (FilesKind::Sqlite { endpoint: www() }, "shop.db", directory.path().join("shop.db")),
            (FilesKind::Redis { endpoint: www(), service: www() }, "redis", directory.path().into()),
        ] {
            let snapshot =
                std::fs::File::create(directory.path().join(format!(".stead-{name}.snapshot"))).unwrap();
            let path = path.display().to_string();
            let spec = FilesSpec {
                acknowledged: Vec::new(),
                on: Vec::new(),
                path,
                every_ms: 5_000,
                kind,
                intake: Intake::default(),
            };
            let script = archive_script(&spec);
            let archive = || {
                std::process::Command::new("sh")
                    .args(["-c", &script, name])
                    .current_dir(&directory)
                    .output()
                    .unwrap()
            };
            assert!(archive().status.success());
            snapshot.set_modified(SystemTime::now() - Duration::from_secs(3_600)).unwrap();
            assert!(!archive().status.success());
        }
    }
}
