//! Opens files in directories that another user can change, without following a link.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

/// Opens a directory by its absolute path, of which no part may be a link.
pub(crate) fn open_path(path: &Path) -> io::Result<File> {
    path.iter()
        .skip(1)
        .map(OsStr::as_bytes)
        .try_fold(File::open("/")?, |parent, part| open_directory(&parent, part))
}

/// A path that leads to this very directory for as long as it is open.
pub(crate) fn path_of(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}", directory.as_raw_fd()).into()
}

pub(crate) fn open_directory(parent: &File, name: &[u8]) -> io::Result<File> {
    Ok(openat(parent, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// `None` if there is no regular file.
pub(crate) fn open_file(parent: &File, name: &[u8]) -> io::Result<Option<File>> {
    open_file_for(OFlags::RDONLY, parent, name)
}

/// The same, with another mode of access.
pub(crate) fn open_file_for(access: OFlags, parent: &File, name: &[u8]) -> io::Result<Option<File>> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    match openat(parent, name, flags, Mode::empty()).map(File::from).map_err(io::Error::from) {
        Ok(file) => Ok(file.metadata()?.is_file().then_some(file)),
        Err(error) if is_absent(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Also if a link, a socket or a file is in its place.
pub(crate) fn is_absent(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO))
}
