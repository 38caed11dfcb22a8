//! A directory of the application.
//!
//! **Invariant.** Everything in it is done with the rights of its owner, who is root only if the site allows that, and no link is followed.
//! So neither that user nor a hostile peer gets at a file outside it.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{AtFlags, Mode, OFlags, linkat, mkdirat, openat, renameat, unlinkat};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use stead_proto::features::files::spec::Intake;
use stead_proto::features::files::{Content, FilePath, RESERVED};
use stead_proto::limits::FILES_MAX;
use tokio::process::Command;

use crate::base::disk::{Stamp, ensure_room};
use crate::base::no_follow::{self, is_absent, open_directory, open_file};
use crate::base::{random, sys};

/// Holds the ID of the index that describes this directory.
const MARKER: &str = ".stead-files";
/// A file that is being fetched. Those of a batch have a number after this.
const PARTIAL: &str = ".stead-partial";

/// Why a directory cannot be shared. Each text completes a sentence that begins with its path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("does not exist. Create it, and give it to the application's user")]
    Missing,
    #[error("is not a directory, or has a link in its path. Write the real path")]
    NotDirectory,
    #[error("cannot be opened: {}", crate::base::disk::explain(.0))]
    Unreadable(io::Error),
    #[error(
        "belongs to root. Give it to the application's user, or set `root = true` for a container's volume"
    )]
    OwnedByRoot,
    #[error("has more than {FILES_MAX} files. Move caches out of it")]
    TooManyFiles,
    #[error("is read-only for the agent. Add it to ReadWritePaths with `systemctl edit stead`")]
    ReadOnly,
    #[error("cannot be written: {}", crate::base::disk::explain(.0))]
    Unwritable(io::Error),
}

impl Unusable {
    pub(super) fn after_write(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::ReadOnlyFilesystem {
            Self::ReadOnly
        } else {
            Self::Unwritable(error)
        }
    }
}

#[derive(Debug)]
pub(crate) struct Tree {
    /// Leads to `root` through /proc. The owner may have no access to a directory above it, as with Docker's volumes.
    path: PathBuf,
    root: Arc<File>,
    /// User and group.
    pub(crate) owner: (u32, u32),
    /// New directories get that of the root.
    mode: u32,
}

#[derive(Debug, Default)]
pub(super) struct Walk {
    pub(super) files: Vec<(FilePath, Stamp)>,
    pub(super) skipped: u32,
    /// The first directory that cannot be read.
    pub(super) failure: Option<String>,
}

/// A file under construction.
pub(super) struct Partial {
    pub(super) file: File,
    pub(super) staged: Staged,
}

/// The name of a file in the top directory. It is deleted unless it is installed.
pub(super) struct Staged {
    directory: Arc<File>,
    name: String,
}

impl Tree {
    /// The error completes a sentence that begins with the path.
    pub(crate) fn open(path: &Path, intake: Intake) -> Result<Self, Unusable> {
        let root = no_follow::open_path(path);
        let (found, root) =
            root.and_then(|root| Ok((root.metadata()?, root))).map_err(
                |error| match Errno::from_io_error(&error) {
                    Some(Errno::NOENT) => Unusable::Missing,
                    _ if is_absent(&error) => Unusable::NotDirectory,
                    _ => Unusable::Unreadable(error),
                },
            )?;
        if found.uid() == 0 && !intake.root {
            return Err(Unusable::OwnedByRoot);
        }
        let path = no_follow::path_of(&root);
        Ok(Self { path, root: root.into(), owner: (found.uid(), found.gid()), mode: found.mode() & 0o777 })
    }

    /// A program of the owner, which starts in this directory. `path` is the one with which that was opened.
    ///
    /// SQLite looks at each directory above a database. Where the owner may not, as above Docker's volumes, the program may read everything.
    pub(super) fn command(&self, path: &Path, program: &str) -> Command {
        let (user, group) = self.owner;
        let is_hidden = self
            .as_owner(|| fs::metadata(path))
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
        let mut command = Command::new(if is_hidden { "setpriv" } else { program });
        if is_hidden {
            command.args([format!("--reuid={user}"), format!("--regid={group}")]);
            command.args([
                "--clear-groups",
                "--inh-caps=+dac_read_search",
                "--ambient-caps=+dac_read_search",
                program,
            ]);
        } else {
            command.uid(user).gid(group);
        }
        command.current_dir(path).env_clear().env("PATH", "/usr/bin:/bin");
        command
    }

    pub(super) fn marker(&self) -> Option<u64> {
        let mut text = String::new();
        self.read_own(MARKER)?.take(32).read_to_string(&mut text).ok()?;
        text.trim().parse().ok()
    }

    pub(super) fn mark(&self, id: u64) -> io::Result<()> {
        let mut partial = self.begin()?;
        writeln!(partial.file, "{id}")?;
        partial.file.sync_all()?;
        self.rename(PARTIAL, MARKER)
    }

    /// Lists a few more than [`FILES_MAX`] files at most. It is only a hint: [`Self::read`] tells what is there.
    pub(super) fn walk(&self) -> Walk {
        let (mut walk, mut directories) = (Walk::default(), vec![self.path.clone()]);
        while let Some(directory) = directories.pop().filter(|_| walk.files.len() <= FILES_MAX) {
            match self.as_owner(|| self.list(&directory, &mut walk, &mut directories)) {
                Err(error) if !is_absent(&error) => {
                    let inner = Path::new(".").join(directory.strip_prefix(&self.path).unwrap_or(&directory));
                    walk.failure.get_or_insert(format!("{inner:?}: {error}"));
                }
                Ok(()) | Err(_) => {}
            }
        }
        walk
    }

    /// `None` if there is no regular file.
    pub(super) fn read(&self, path: &FilePath) -> io::Result<Option<File>> {
        let (mut directories, name) = path.parts();
        self.as_owner(|| {
            match directories.try_fold(self.root.try_clone()?, |parent, part| open_directory(&parent, part)) {
                Err(error) if is_absent(&error) => Ok(None),
                directory => open_file(&directory?, name),
            }
        })
    }

    pub(super) fn begin(&self) -> io::Result<Partial> {
        self.begin_as(PARTIAL.into())
    }

    /// One of many files. [`Self::sync`] must come before they are installed, and again before the index is stored.
    pub(super) fn begin_in_batch(&self) -> io::Result<Partial> {
        self.begin_as(format!("{PARTIAL}{}", random::number()))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.root)?)
    }

    /// The content must be on the disk.
    pub(super) fn install(&self, staged: &Staged, path: &FilePath) -> io::Result<()> {
        self.as_owner(|| {
            let (directory, name) = (self.make_parent(path)?, path.parts().1);
            // An empty directory gives way.
            let _ = unlinkat(&directory, name, AtFlags::REMOVEDIR);
            renameat(&staged.directory, &staged.name, &directory, name)?;
            if staged.is_in_batch() { Ok(()) } else { directory.sync_all() }
        })
    }

    /// Deletes a file, or gives it another name in its directory.
    pub(super) fn remove(&self, path: &FilePath, to: Option<&FilePath>) -> io::Result<()> {
        self.as_owner(|| {
            let (directory, name) = (self.make_parent(path)?, path.parts().1);
            let Some(to) = to else {
                unlinkat(&directory, name, AtFlags::empty())?;
                return directory.sync_all();
            };
            rename((&directory, name), (&directory, to.parts().1))
        })
    }

    pub(super) fn is_top(&self, directory: &Metadata) -> bool {
        self.root.metadata().is_ok_and(|top| (top.dev(), top.ino()) == (directory.dev(), directory.ino()))
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        let place = |tree: &Self| tree.root.metadata().ok().map(|file| (file.dev(), file.ino(), tree.owner));
        place(self) == place(other)
    }

    /// This and the following take names in the top directory, which may be reserved ones.
    pub(super) fn read_own(&self, name: &str) -> Option<File> {
        self.as_owner(|| open_file(&self.root, name.as_bytes())).ok()?
    }

    pub(super) fn about_own(&self, name: &str) -> Option<Metadata> {
        self.as_owner(|| self.path.join(name).symlink_metadata()).ok()
    }

    /// An empty file, in place of any other.
    pub(super) fn create(&self, name: &str) -> io::Result<File> {
        let _ = self.unlink(name);
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        self.as_owner(|| Ok(openat(&self.root, name, flags, Mode::RUSR | Mode::WUSR)?.into()))
    }

    pub(super) fn unlink(&self, name: &str) -> io::Result<()> {
        self.as_owner(|| Ok(unlinkat(&self.root, name, AtFlags::empty())?))
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.as_owner(|| rename((&self.root, from.as_bytes()), (&self.root, to.as_bytes())))
    }

    /// Gives a file a second name, in place of any other.
    pub(super) fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let _ = self.unlink(to);
        self.as_owner(|| Ok(linkat(&self.root, from, &self.root, to, AtFlags::empty())?))?;
        self.root.sync_all()
    }

    pub(super) fn name_that_begins(&self, start: &str) -> Option<String> {
        let names = self.as_owner(|| fs::read_dir(&self.path)).ok()?.flatten().map(|entry| entry.file_name());
        names
            .take(FILES_MAX)
            .filter_map(|name| name.into_string().ok())
            .filter(|name| name.starts_with(start))
            .min()
    }

    fn begin_as(&self, name: String) -> io::Result<Partial> {
        Ok(Partial { file: self.create(&name)?, staged: Staged { directory: self.root.clone(), name } })
    }

    fn list(&self, directory: &Path, walk: &mut Walk, directories: &mut Vec<PathBuf>) -> io::Result<()> {
        for entry in fs::read_dir(directory)?.take(FILES_MAX + 2) {
            let entry = entry?;
            let (full, found) = match entry.metadata() {
                Err(error) if is_absent(&error) => continue,
                found => (entry.path(), found?),
            };
            match FilePath::try_from(
                full.strip_prefix(&self.path).unwrap_or(&full).as_os_str().as_bytes().to_vec(),
            ) {
                Ok(path) if found.is_file() => walk.files.push((path, Stamp::of(&found))),
                Ok(_) if found.is_dir() => directories.push(full),
                // An agent has died while it was fetching.
                Err(_) if is_partial(entry.file_name().as_bytes()) => drop(fs::remove_file(full)),
                Err(_) if entry.file_name().as_bytes().starts_with(RESERVED.as_bytes()) => {}
                Ok(_) | Err(_) => walk.skipped = walk.skipped.saturating_add(1),
            }
        }
        Ok(())
    }

    fn make_parent(&self, path: &FilePath) -> io::Result<File> {
        path.parts().0.try_fold(self.root.try_clone()?, |parent, part| {
            let is_new = match mkdirat(&parent, part, Mode::RWXU) {
                Err(Errno::EXIST) => false,
                made => made.map(|()| true)?,
            };
            let directory = open_directory(&parent, part)?;
            if is_new {
                directory.set_permissions(Permissions::from_mode(self.mode))?;
                parent.sync_all()?;
            }
            Ok(directory)
        })
    }

    fn as_owner<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        sys::with_file_rights_of(self.owner, work)?
    }
}

impl Partial {
    /// The file is on the disk before it has its name: after a power cut, an empty one would pass for a change.
    pub(super) fn seal(&self, mode: u16, modified_unix_ms: u64) -> io::Result<()> {
        self.describe(mode, modified_unix_ms)?;
        self.file.sync_all()
    }

    /// Writes what `read` fetches from each offset, without a sync. Returns `false` if that is another content.
    pub(super) fn fill(
        &mut self,
        content: &Content,
        mut read: impl FnMut(u64) -> io::Result<Vec<u8>>,
    ) -> io::Result<bool> {
        let (mut hash, mut bytes) = (Sha256::new(), 0);
        ensure_room(&self.file, content.bytes)?;
        while bytes < content.bytes {
            let mut chunk = read(bytes)?;
            // A file that has only grown still has this content at its start.
            chunk.truncate(usize::try_from(content.bytes - bytes).unwrap_or(usize::MAX));
            if chunk.is_empty() {
                return Ok(false);
            }
            hash.update(&chunk);
            self.file.write_all(&chunk)?;
            bytes += length(&chunk);
        }
        self.describe(content.mode, content.modified_unix_ms)?;
        Ok(hash.finalize() == content.hash)
    }

    fn describe(&self, mode: u16, modified_unix_ms: u64) -> io::Result<()> {
        self.file.set_permissions(Permissions::from_mode(u32::from(mode) & 0o777 | 0o400))?;
        let modified = UNIX_EPOCH.checked_add(Duration::from_millis(modified_unix_ms));
        self.file.set_modified(modified.unwrap_or(UNIX_EPOCH))
    }
}

impl Staged {
    pub(super) fn is_in_batch(&self) -> bool {
        self.name != PARTIAL
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let _ = unlinkat(&self.directory, &self.name, AtFlags::empty());
    }
}

pub(super) fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

fn is_partial(name: &[u8]) -> bool {
    name.strip_prefix(PARTIAL.as_bytes()).is_some_and(|number| number.iter().all(u8::is_ascii_digit))
}

pub(super) fn modified_unix_ms(file: &Metadata) -> u64 {
    let since = file.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    since.and_then(|since| since.as_millis().try_into().ok()).unwrap_or_default()
}

/// Each place is a directory and a name in it. The index must not know of a change that a power cut undoes.
fn rename(from: (&File, &[u8]), to: (&File, &[u8])) -> io::Result<()> {
    renameat(from.0, from.1, to.0, to.1)?;
    to.0.sync_all()
}
