//! A directory of the application.
//!
//! **Invariant.** Everything in it is done with the rights of its owner, who is root only if the site allows that, and no link is followed.
//! Only a database may be opened as another user who can write there. So neither that user nor a hostile peer gets at a file outside it.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::digest::{Context, SHA256};
use rustix::fs::{
    AtFlags, Mode, OFlags, RenameFlags, XattrFlags, fgetxattr, fsetxattr, linkat, mkdirat, openat,
    readlinkat, renameat, renameat_with, symlinkat, unlinkat,
};
use rustix::io::Errno;
use stead_proto::features::files::spec::Intake;
use stead_proto::features::files::{Content, FilePath, RESERVED};
use stead_proto::limits::FILES_MAX;
use tokio::process::Command;

use super::layout::{Found, Shape};
use super::omissions::Omission;
use super::sandbox::{self, Purpose, User};
use super::watcher::{Paths, Watcher, is_below};
use crate::base::disk::{Stamp, ensure_room, start_write_back};
use crate::base::no_follow::{self, is_absent, open_directory, open_file};
use crate::base::{attributes, random, sys};

/// Holds the ID of the index that describes this directory.
const MARKER: &str = ".stead-files";
/// A file that is being fetched. Those of a batch have a number after this.
const PARTIAL: &str = ".stead-partial";
const ACCESS_LIST: &[u8] = attributes::ACCESS_LISTS[0];
/// Room for 127 entries.
const ACCESS_LIST_BYTES_MAX: usize = 1_024;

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
    /// What is not copied, or only in part.
    pub(super) skipped: Vec<(Vec<u8>, Omission)>,
    /// Of the files: those with an execute bit, and those of another user, with their [mode to send](Tree::mode_to_send).
    pub(super) executable: Vec<FilePath>,
    pub(super) of_other_users: Vec<(FilePath, u16)>,
    pub(super) subdirectories: Vec<FilePath>,
    pub(super) links: Vec<FilePath>,
    /// Those of the files with several names.
    pub(super) linked_inodes: Vec<u64>,
    /// The first directory that cannot be read.
    pub(super) failure: Option<String>,
    /// Those that are still to be listed.
    directories: Vec<Vec<u8>>,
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
    is_installed: Cell<bool>,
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

    /// For a mirror, which has its own rules.
    pub(super) fn into_top(self) -> Arc<File> {
        self.root
    }

    /// A program of the owner, which starts in this directory.
    pub(super) fn command(&self, program: &str, purpose: Purpose) -> io::Result<Command> {
        let user = User { id: self.owner.0, group: self.owner.1, other_groups: Vec::new() };
        self.command_of(&user, program, purpose)
    }

    pub(super) fn command_of(&self, user: &User, program: &str, purpose: Purpose) -> io::Result<Command> {
        sandbox::command(program, &self.root, user, purpose)
    }

    /// The application's user, as far as one of its files tells. If others may write to the directory, it need not be the owner.
    pub(super) fn user_of(&self, file: &Metadata) -> u32 {
        let is_shared = self.mode & 0o022 != 0;
        if is_shared && file.uid() != 0 && file.nlink() == 1 { file.uid() } else { self.owner.0 }
    }

    /// The mode for a database that the application must be able to change. Those who may write to the directory could replace
    /// the file anyhow.
    pub(super) const fn mode_for_writers(&self) -> u32 {
        let writers = self.mode & 0o022;
        0o600 | writers | writers << 1
    }

    /// The mode for the other servers, where the file belongs to the directory's owner. If its own user writes here by the group,
    /// the group gets the right to change it: it could replace the file anyhow.
    pub(super) fn mode_to_send(&self, file: &Metadata) -> u16 {
        let for_group = if self.is_of_other_user(file) { self.mode & file.mode() >> 3 & 0o020 } else { 0 };
        u16::try_from(file.mode() & 0o777 | for_group).unwrap_or_default()
    }

    /// What a copy of this file lacks.
    fn omission_of(&self, path: &[u8], file: &Metadata) -> Option<Omission> {
        let mode = self.mode_to_send(file);
        let only_for_owner = mode >> 3 & !mode & 0o060;
        if self.is_of_other_user(file) && (self.mode & 0o020 == 0 || only_for_owner != 0) {
            Some(Omission::Owner)
        } else if file.nlink() > 1 {
            Some(Omission::HardLinks)
        } else {
            attributes::has_any(&self.full(path)).then_some(Omission::Attributes)
        }
    }

    fn is_of_other_user(&self, file: &Metadata) -> bool {
        ![0, self.owner.0].contains(&file.uid())
    }

    /// Returns `false` if its parent is missing, or something else has its name.
    pub(super) fn make_directory(&self, path: &FilePath) -> io::Result<bool> {
        ensure_room(&self.root, 0)?;
        match self.as_owner(|| self.enter(&*self.parent(path, open_directory)?, path.parts().1, false)) {
            Ok(_) => Ok(true),
            Err(error) if is_absent(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn remove_if_empty(&self, path: &FilePath) {
        let _ = self.as_owner(|| {
            Ok(unlinkat(self.parent(path, open_directory)?, path.parts().1, AtFlags::REMOVEDIR)?)
        });
    }

    /// The directory or the link at a path.
    pub(super) fn shape_at(&self, path: &FilePath) -> io::Result<Found> {
        let found = self.as_owner(|| {
            let (directory, name) = (self.parent(path, open_directory)?, path.parts().1);
            let entry = no_follow::path_of(&directory).join(OsStr::from_bytes(name)).symlink_metadata()?;
            let shape = if entry.is_dir() {
                Some(Shape::Directory { mode: self.mode_of_directory_to_send(&entry) })
            } else if entry.is_symlink() {
                // Something else may have taken its place just now.
                readlinkat(&directory, name, Vec::new())
                    .ok()
                    .map(|target| Shape::Link { target: target.into_bytes() })
            } else {
                None
            };
            Ok(Found { shape, modified_unix_ms: modified_unix_ms(&entry) })
        });
        found.or_else(|error| if is_absent(&error) { Ok(Found::default()) } else { Err(error) })
    }

    /// Makes a link or a directory, or gives a directory its mode. Returns `false` if something else has its name, or that of a parent.
    pub(super) fn make_shape(&self, path: &FilePath, shape: &Shape) -> io::Result<bool> {
        ensure_room(&self.root, 0)?;
        let made = self.as_owner(|| {
            let (parent, name) = (self.make_parent(path, false)?, path.parts().1);
            match shape {
                Shape::Link { target } => Ok(symlinkat(target.as_slice(), &parent, name)?),
                Shape::Directory { mode } => {
                    let directory = self.enter(&parent, name, false)?;
                    // The owner cannot change a directory that another user has made.
                    if directory.metadata()?.uid() == self.owner.0 {
                        directory.set_permissions(Permissions::from_mode((*mode).into()))?;
                    }
                    Ok(())
                }
            }
        });
        match made {
            Ok(()) => Ok(true),
            Err(error) if is_absent(&error) || error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns `false` if it is gone already, or is a directory that still has entries.
    pub(super) fn remove_shape(&self, path: &FilePath, shape: &Shape) -> io::Result<bool> {
        let flags = if shape.is_directory() { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        match self.as_owner(|| Ok(unlinkat(self.parent(path, open_directory)?, path.parts().1, flags)?)) {
            Ok(()) => Ok(true),
            Err(error) if is_absent(&error) || error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A directory that is gone, or belongs to another user, is left alone.
    pub(super) fn set_time_of_directory(&self, path: &FilePath, unix_ms: u64) {
        let _ = self.as_owner(|| {
            let directory = open_directory(&*self.parent(path, open_directory)?, path.parts().1)?;
            if modified_unix_ms(&directory.metadata()?) == unix_ms {
                return Ok(());
            }
            directory.set_modified(time_of(unix_ms))
        });
    }

    /// Returns `false`, and does nothing, if the file is gone or has other names: those would get the time too.
    pub(super) fn set_time_of_file(&self, path: &FilePath, unix_ms: u64) -> io::Result<bool> {
        let Some(file) = self.read(path)? else { return Ok(false) };
        if file.metadata()?.nlink() > 1 {
            return Ok(false);
        }
        // This needs the agent's rights if the file is another user's. It is nowhere else, and the owner could replace it anyhow.
        file.set_modified(time_of(unix_ms))?;
        // After a power cut, the older time would pass for a change.
        file.sync_all()?;
        Ok(true)
    }

    /// The copy has the user and the group of the top directory. Those who can use this one only by others get the rights that they have there.
    fn mode_of_directory_to_send(&self, directory: &Metadata) -> u16 {
        let is_like_top = (directory.uid(), directory.gid()) == self.owner;
        let of_top = if is_like_top { 0 } else { self.mode & 0o770 };
        let is_for_other_group = directory.gid() != self.owner.1 && directory.mode() & 0o010 != 0;
        let of_others = if is_for_other_group { self.mode & 0o005 } else { 0 };
        u16::try_from(directory.mode() & 0o3777 | of_top | of_others).unwrap_or_default()
    }

    /// Makes an empty database for all who may write to the directory, unless something has that name.
    pub(super) fn create_for_writers(&self, name: &str) -> io::Result<()> {
        let file = match self.create_new(name) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
            file => file?,
        };
        let mut list = [0; ACCESS_LIST_BYTES_MAX];
        if let Ok(bytes) = fgetxattr(&self.root, ACCESS_LIST, &mut list) {
            fsetxattr(&file, ACCESS_LIST, list.get(..bytes).unwrap_or_default(), XattrFlags::empty())?;
        }
        file.set_permissions(Permissions::from_mode(self.mode_for_writers()))
    }

    /// Opens a file that the application has made in the top directory, with the rights of [that user](Self::user_of).
    pub(super) fn open_as_application(&self, name: &str, access: OFlags) -> io::Result<Option<File>> {
        let open = || no_follow::open_file_for(access, &self.root, name.as_bytes());
        match (self.as_owner(open), self.about_own(name)) {
            (Err(error), Some(file)) if error.kind() == io::ErrorKind::PermissionDenied => {
                sys::with_file_rights_of((self.user_of(&file), self.owner.1), open)?
            }
            (opened, _) => opened,
        }
    }

    pub(super) fn marker(&self) -> Option<u64> {
        let mut text = String::new();
        self.read_own(MARKER)?.take(32).read_to_string(&mut text).ok()?;
        text.trim().parse().ok()
    }

    /// When this server began to share the directory, in Unix milliseconds.
    pub(super) fn marked_unix_ms(&self) -> u64 {
        self.about_own(MARKER).map_or(u64::MAX, |marker| modified_unix_ms(&marker))
    }

    pub(super) fn mark(&self, id: u64) -> io::Result<()> {
        let mut partial = self.begin()?;
        writeln!(partial.file, "{id}")?;
        partial.file.sync_all()?;
        self.rename(PARTIAL, MARKER)
    }

    /// Lists these paths, or all; a few more than [`FILES_MAX`] files at most. It is only a hint: [`Self::read`] tells what is there.
    pub(super) fn walk(&self, paths: Option<&Paths>, watcher: &mut Watcher) -> Walk {
        let mut walk =
            Walk { directories: Vec::from_iter(paths.is_none().then(Vec::new)), ..Walk::default() };
        let all =
            paths.into_iter().flat_map(|paths| paths.iter().filter(|path| !is_below(paths, path.as_bytes())));
        for path in all {
            match self.about(path) {
                Ok(found) => walk.add(self, path.as_bytes().into(), &found),
                Err(error) => walk.note(path.as_bytes(), Err(error)),
            }
        }
        while let Some(directory) = walk.directories.pop().filter(|_| walk.files.len() <= FILES_MAX) {
            let listed = self.as_owner(|| self.list(&directory, &mut walk, watcher));
            walk.note(&directory, listed);
        }
        walk
    }

    /// `None` if there is no regular file.
    pub(super) fn read(&self, path: &FilePath) -> io::Result<Option<File>> {
        self.as_owner(|| match self.parent(path, open_directory) {
            Err(error) if is_absent(&error) => Ok(None),
            directory => open_file(&*directory?, path.parts().1),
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

    /// The content must be on the disk. Returns the stamp that the file has then, if it is still there.
    pub(super) fn install(&self, staged: &Staged, path: &FilePath) -> io::Result<Option<Stamp>> {
        self.place(staged, path, |directory, name| {
            let rename = || renameat(&staged.directory, &staged.name, directory, name);
            // An empty directory gives way.
            rename().or_else(|error| {
                unlinkat(directory, name, AtFlags::REMOVEDIR).map_err(|_| error).and_then(|()| rename())
            })
        })
    }

    /// The same, but it fails if anything has that name, and on some file systems always.
    pub(super) fn install_new(&self, staged: &Staged, path: &FilePath) -> io::Result<Option<Stamp>> {
        self.place(staged, path, |directory, name| {
            renameat_with(&staged.directory, &staged.name, directory, name, RenameFlags::NOREPLACE)
        })
    }

    /// Deletes a file, or gives it another name in its directory.
    pub(super) fn remove(&self, path: &FilePath, to: Option<&FilePath>) -> io::Result<()> {
        self.as_owner(|| {
            let (directory, name) = (self.make_parent(path, true)?, path.parts().1);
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

    /// Opens an existing file for reading and writing.
    pub(super) fn edit_own(&self, name: &str) -> Option<File> {
        self.as_owner(|| no_follow::open_file_for(OFlags::RDWR, &self.root, name.as_bytes())).ok()?
    }

    pub(super) fn about_own(&self, name: &str) -> Option<Metadata> {
        self.as_owner(|| self.path.join(name).symlink_metadata()).ok()
    }

    /// An empty file, in place of any other.
    pub(super) fn create(&self, name: &str) -> io::Result<File> {
        self.create_new(name).or_else(|_| {
            let _ = self.unlink(name);
            self.create_new(name)
        })
    }

    pub(super) fn unlink(&self, name: &str) -> io::Result<()> {
        self.as_owner(|| Ok(unlinkat(&self.root, name, AtFlags::empty())?))
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.as_owner(|| rename((&self.root, from.as_bytes()), (&self.root, to.as_bytes())))
    }

    /// Gives a file a second name, in place of any other.
    pub(super) fn link(&self, from: &str, to: &str) -> io::Result<()> {
        self.link_for_now(from, to)?;
        self.root.sync_all()
    }

    /// This and the next may be undone by a power cut.
    pub(super) fn link_for_now(&self, from: &str, to: &str) -> io::Result<()> {
        let _ = self.unlink(to);
        self.as_owner(|| Ok(linkat(&self.root, from, &self.root, to, AtFlags::empty())?))
    }

    pub(super) fn rename_for_now(&self, from: &str, to: &str) -> io::Result<()> {
        self.as_owner(|| Ok(renameat(&self.root, from, &self.root, to)?))
    }

    pub(super) fn names_that_begin(&self, start: &str) -> Vec<String> {
        let entries = self.as_owner(|| fs::read_dir(&self.path)).into_iter().flatten().flatten();
        entries
            .map(|entry| entry.file_name())
            .take(FILES_MAX)
            .filter_map(|name| name.into_string().ok())
            .filter(|name| name.starts_with(start))
            .collect()
    }

    fn create_new(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        self.as_owner(|| Ok(openat(&self.root, name, flags, Mode::RUSR | Mode::WUSR)?.into()))
    }

    fn begin_as(&self, name: String) -> io::Result<Partial> {
        let file = self.create(&name)?;
        Ok(Partial {
            file,
            staged: Staged { directory: self.root.clone(), name, is_installed: Cell::new(false) },
        })
    }

    /// What lies behind a link is absent.
    fn about(&self, path: &FilePath) -> io::Result<Metadata> {
        self.as_owner(|| {
            self.parent(path, open_directory)?;
            self.full(path.as_bytes()).symlink_metadata()
        })
    }

    fn full(&self, inner: &[u8]) -> PathBuf {
        self.path.join(OsStr::from_bytes(inner))
    }

    fn list(&self, directory: &[u8], walk: &mut Walk, watcher: &mut Watcher) -> io::Result<()> {
        let full = self.full(directory);
        watcher.watch(&full, directory);
        for entry in fs::read_dir(full)?.take(FILES_MAX + 2) {
            let (entry, slash): (_, &[u8]) = (entry?, if directory.is_empty() { b"" } else { b"/" });
            let name = entry.file_name();
            if is_partial(name.as_bytes()) {
                // An agent has died while it was fetching.
                let _ = fs::remove_file(entry.path());
            } else if !name.as_bytes().starts_with(RESERVED.as_bytes()) {
                match entry.metadata() {
                    Err(error) if is_absent(&error) => {}
                    found => walk.add(self, [directory, slash, name.as_bytes()].concat(), &found?),
                }
            }
        }
        Ok(())
    }

    fn place(
        &self,
        staged: &Staged,
        path: &FilePath,
        rename: impl FnOnce(&File, &[u8]) -> Result<(), Errno>,
    ) -> io::Result<Option<Stamp>> {
        self.as_owner(|| {
            let (directory, name) = (self.make_parent(path, !staged.is_in_batch())?, path.parts().1);
            rename(&directory, name)?;
            staged.is_installed.set(true);
            let installed = open_file(&directory, name).ok().flatten().and_then(|file| file.metadata().ok());
            if !staged.is_in_batch() {
                directory.sync_all()?;
            }
            Ok(installed.as_ref().map(Stamp::of))
        })
    }

    fn parent(
        &self,
        path: &FilePath,
        open: impl Fn(&File, &[u8]) -> io::Result<File>,
    ) -> io::Result<Arc<File>> {
        path.parts().0.try_fold(self.root.clone(), |parent, part| open(&parent, part).map(Arc::new))
    }

    /// `is_synced` is whether each new directory is on the disk afterwards.
    fn make_parent(&self, path: &FilePath, is_synced: bool) -> io::Result<Arc<File>> {
        self.parent(path, |parent, part| self.enter(parent, part, is_synced))
    }

    /// Opens a subdirectory, which is made if it is missing.
    fn enter(&self, parent: &File, part: &[u8], is_synced: bool) -> io::Result<File> {
        open_directory(parent, part).or_else(|_| {
            match mkdirat(parent, part, Mode::RWXU) {
                Err(Errno::EXIST) => return open_directory(parent, part),
                made => made?,
            }
            let directory = open_directory(parent, part)?;
            directory.set_permissions(Permissions::from_mode(self.mode))?;
            if is_synced {
                parent.sync_all()?;
            }
            Ok(directory)
        })
    }

    /// Each method switches by itself. Around many of them, this saves time.
    pub(super) fn as_owner<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        sys::with_file_rights_of(self.owner, work)?
    }
}

impl Walk {
    fn add(&mut self, tree: &Tree, path: Vec<u8>, found: &Metadata) {
        let omission = match FilePath::try_from(path.clone()) {
            Ok(file) if found.is_file() => {
                if found.mode() & 0o111 != 0 {
                    self.executable.push(file.clone());
                }
                if found.nlink() > 1 {
                    self.linked_inodes.push(found.ino());
                }
                if tree.is_of_other_user(found) {
                    self.of_other_users.push((file.clone(), tree.mode_to_send(found)));
                }
                self.skipped.extend(tree.omission_of(&path, found).map(|omission| (path, omission)));
                return self.files.push((file, Stamp::of(found)));
            }
            Ok(directory) if found.is_dir() => {
                self.subdirectories.extend((self.subdirectories.len() < FILES_MAX).then_some(directory));
                return self.directories.push(path);
            }
            Ok(link) if found.is_symlink() => {
                if self.links.len() < FILES_MAX {
                    self.links.push(link);
                }
                Omission::Link
            }
            Ok(_) => Omission::Device,
            Err(_) => Omission::LongPath,
        };
        self.skipped.extend((self.skipped.len() < FILES_MAX).then_some((path, omission)));
    }

    fn note(&mut self, path: &[u8], result: io::Result<()>) {
        if let Some(error) = result.err().filter(|error| !is_absent(error)) {
            self.failure
                .get_or_insert(format!("{:?}: {error}", Path::new(".").join(OsStr::from_bytes(path))));
        }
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
        let (mut hash, mut bytes) = (Context::new(&SHA256), 0);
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
            start_write_back(&self.file, bytes);
        }
        self.describe(content.mode, content.modified_unix_ms)?;
        Ok(hash.finish().as_ref() == content.hash)
    }

    fn describe(&self, mode: u16, modified_unix_ms: u64) -> io::Result<()> {
        self.file.set_permissions(Permissions::from_mode(u32::from(mode) & 0o777 | 0o400))?;
        self.file.set_modified(time_of(modified_unix_ms))
    }
}

impl Staged {
    pub(super) fn is_in_batch(&self) -> bool {
        self.name != PARTIAL
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if !self.is_installed.get() {
            let _ = unlinkat(&self.directory, &self.name, AtFlags::empty());
        }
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

fn time_of(unix_ms: u64) -> SystemTime {
    UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).unwrap_or(UNIX_EPOCH)
}

/// Each place is a directory and a name in it. The index must not know of a change that a power cut undoes.
fn rename(from: (&File, &[u8]), to: (&File, &[u8])) -> io::Result<()> {
    renameat(from.0, from.1, to.0, to.1)?;
    to.0.sync_all()
}
