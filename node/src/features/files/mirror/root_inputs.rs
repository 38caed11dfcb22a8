//! Finds files in a mirror that root reads as orders. By one of these, a hostile holder would become root on the standby.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use stead_proto::limits::FILES_MAX;

use super::copy::Settings;
use crate::features::files::watcher::is_below;
use crate::host::{Root, scheduled};

/// A link from here makes a unit, a crontab or a server's configuration of its target.
pub(super) const SYSTEM_DIRECTORIES: [&str; 2] = ["/etc", "/var/spool/cron"];

/// The first path in the mirror that is one of `files`, or the target of a link below `directories`.
pub(super) fn first(settings: &Settings, mut files: Vec<PathBuf>, directories: &[&str]) -> Option<PathBuf> {
    let (mut directories, mut seen) = (Vec::from_iter(directories.iter().map(PathBuf::from)), 0);
    while let Some(directory) = directories.pop().filter(|_| seen < FILES_MAX) {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            seen += 1;
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => directories.push(entry.path()),
                Ok(kind) if kind.is_symlink() => {
                    files.extend(fs::read_link(entry.path()).map(|target| directory.join(target)))
                }
                Ok(_) | Err(_) => {}
            }
        }
    }
    files.iter().find_map(|path| in_mirror(settings, path))
}

/// The first code in the mirror that cron runs as root.
pub(super) fn of_cron(settings: &Settings) -> Option<PathBuf> {
    scheduled::foreign_code_of_root(&Root::of_this_server(), |path| in_mirror(settings, path).is_some())
}

/// The path itself or where it leads, if that is copied.
fn in_mirror(settings: &Settings, path: &Path) -> Option<PathBuf> {
    let is_copied = |path: &PathBuf| {
        let inner = path.strip_prefix(&settings.path).map(|inner| inner.as_os_str().as_bytes());
        inner.is_ok_and(|inner| !settings.exclude.contains(inner) && !is_below(&settings.exclude, inner))
    };
    [path.into(), resolved(path)].into_iter().find(is_copied)
}

/// Its last parts may come only with the first copy.
fn resolved(path: &Path) -> PathBuf {
    let from = |above: &Path| {
        Some(above.canonicalize().ok()?.iter().chain(path.strip_prefix(above).ok()?).collect())
    };
    path.ancestors().find_map(from).unwrap_or_default()
}
