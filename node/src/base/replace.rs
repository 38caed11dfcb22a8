//! Replaces a file or a link.
//!
//! **Invariant.** A reader finds the old content or the new, also after a power cut; and the new, once a call has succeeded.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The mode of a file that everybody may read, unless the umask forbids it.
pub const PUBLIC: u32 = 0o666;

/// New content under a temporary name. It is deleted unless it is committed.
#[derive(Debug)]
pub struct Replacement {
    temporary: PathBuf,
    path: PathBuf,
    file: Option<File>,
}

/// Replaces a file with `content`.
///
/// # Errors
/// That of the disk. The file is then unchanged, unless only the last sync has failed.
pub fn file(path: &Path, mode: u32, content: impl Read) -> io::Result<()> {
    Replacement::of(path).write(mode, content)
}

/// The same for a file of the agent alone. Its directory is made if it is missing.
pub(crate) fn private_file(path: &Path, content: impl Read) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory_of(path))?;
    file(path, PRIVATE, content)
}

/// Makes `path` a symbolic link to `target`.
pub(crate) fn link(path: &Path, target: &Path) -> io::Result<()> {
    let replacement = Replacement::of(path);
    symlink(target, replacement.temporary())?;
    replacement.commit()
}

/// The same for a link that means nothing after a reboot. It never waits for the disk.
pub(crate) fn volatile_link(path: &Path, target: &Path) -> io::Result<()> {
    let replacement = Replacement::of(path);
    symlink(target, replacement.temporary())?;
    fs::rename(replacement.temporary(), path)
}

impl Replacement {
    /// For a file that only one process writes. The temporary name is fixed, so what a crash has left is used again.
    #[must_use]
    pub fn of(path: &Path) -> Self {
        Self::by_way_of(hidden(path, "new"), path)
    }

    /// For a file that two commands may write at once.
    #[must_use]
    pub fn of_shared(path: &Path) -> Self {
        Self::by_way_of(hidden(path, &format!("{}.partial", std::process::id())), path)
    }

    /// `temporary` must be on the same file system.
    pub(crate) fn by_way_of(temporary: PathBuf, path: &Path) -> Self {
        // If it exists and cannot be removed, its creation fails.
        let _ = fs::remove_file(&temporary);
        Self { temporary, path: path.into(), file: None }
    }

    /// For a caller that creates and syncs the new file itself.
    #[must_use]
    pub fn temporary(&self) -> &Path {
        &self.temporary
    }

    /// Creates the new file, which is empty.
    ///
    /// # Errors
    /// That of the disk.
    pub fn create(&mut self, mode: u32) -> io::Result<&mut File> {
        Ok(self.file.insert(File::options().write(true).create_new(true).mode(mode).open(&self.temporary)?))
    }

    /// Creates, fills and commits it.
    ///
    /// # Errors
    /// As for [`file()`].
    pub fn write(mut self, mode: u32, mut content: impl Read) -> io::Result<()> {
        io::copy(&mut content, self.create(mode)?)?;
        self.commit()
    }

    /// # Errors
    /// As for [`file()`].
    pub fn commit(self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), File::sync_all)?;
        fs::rename(&self.temporary, &self.path)?;
        match File::open(directory_of(&self.path)) {
            // A directory may allow new files without allowing a listing.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            directory => directory?.sync_all(),
        }
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.temporary);
    }
}

fn hidden(path: &Path, extension: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    path.with_file_name(name).with_added_extension(extension)
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;
    use std::os::unix::fs::PermissionsExt as _;

    fn names(directory: &Path) -> Vec<OsString> {
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn a_replacement_that_is_given_up_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("dns.token");
        fs::write(&path, "old").unwrap();
        Replacement::of(&path).create(PRIVATE).unwrap().write_all(b"new").unwrap();
        assert_eq!(
            (fs::read_to_string(&path).unwrap().as_str(), names(directory.path())),
            ("old", vec!["dns.token".into()])
        );
    }

    #[test]
    fn a_link_that_was_left_under_the_temporary_name_is_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let (path, other) = (directory.path().join("key"), directory.path().join("other"));
        symlink(&other, directory.path().join(".key.new")).unwrap();
        file(&path, PRIVATE, b"secret".as_slice()).unwrap();
        assert_eq!(names(directory.path()), ["key"]);
        assert_eq!(fs::symlink_metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE);
    }
}
