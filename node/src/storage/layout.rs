//! The store's directory layout, owner and format version.
//!
//! ```text
//! <dir>/LAYOUT       format, mesh and node, as text
//! <dir>/sled/        log, vote and local metadata
//! <dir>/snapshots/   the latest snapshot
//! <dir>/reserve      8 MB to release when the disk is full
//! <dir>/unfinished/  only while the store is being created
//! ```
//!
//! The directory may be the root of its own volume: nothing is written outside it, and `lost+found` is
//! ignored.
//!
//! **Invariant.** A store with a `LAYOUT` file is complete: all parts were built in `unfinished/`, synced and
//! moved into place, `LAYOUT` last. Without that file, creation restarts only if `unfinished/` exists and the
//! directory has no foreign files. Otherwise the store is damaged or the directory is not a store.

use super::{StoreError, lock};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use stead_proto::id::ClusterId;

/// The format that this build writes and reads.
const FORMAT: u32 = 1;
const TITLE: &str = "stead store";
const LAYOUT_BYTES_MAX: u64 = 4_096;
const LAYOUT: &str = "LAYOUT";
const ENGINE: &str = "sled";
const SNAPSHOTS: &str = "snapshots";
const RESERVE: &str = "reserve";
const UNFINISHED: &str = "unfinished";
/// The parts that are moved into place before `LAYOUT`.
const MOVED_FIRST: [&str; 3] = [ENGINE, SNAPSHOTS, RESERVE];
/// Exists at the root of ext file systems.
const LOST_AND_FOUND: &str = "lost+found";

/// Whether a store may be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Create {
    /// The node's first start: create the store unless an earlier attempt already did.
    IfAbsent,
    /// This node ran before: a missing store is an error.
    Never,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) cluster: ClusterId,
    pub(super) node: u64,
}

impl Owner {
    fn words(self) -> String {
        format!("node {} of mesh {}", self.node, self.cluster)
    }

    fn file(self) -> String {
        format!("{TITLE}\nformat {FORMAT}\ncluster {}\nnode {}\n", self.cluster, self.node)
    }
}

pub(super) fn layout_file(dir: &Path) -> PathBuf {
    dir.join(LAYOUT)
}

pub(super) fn engine_dir(dir: &Path) -> PathBuf {
    dir.join(ENGINE)
}

pub(super) fn snapshot_dir(dir: &Path) -> PathBuf {
    dir.join(SNAPSHOTS)
}

pub(super) fn reserve_file(dir: &Path) -> PathBuf {
    dir.join(RESERVE)
}

/// Whether `dir` contains anything other than an unfinished store.
pub(super) fn is_present(dir: &Path) -> Result<bool, StoreError> {
    let io = |source| StoreError::io("list the directory", dir, source);
    let mut names = BTreeSet::new();
    match fs::read_dir(dir) {
        Ok(entries) => {
            for entry in entries {
                names.insert(entry.map_err(io)?.file_name());
            }
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(source) => return Err(io(source)),
    }
    names.remove(OsStr::new(LOST_AND_FOUND));
    if names.contains(OsStr::new(UNFINISHED)) {
        let is_made = |name: &OsString| name == UNFINISHED || MOVED_FIRST.iter().any(|part| name == part);
        return Ok(!names.iter().all(is_made));
    }
    Ok(!names.is_empty())
}

/// Builds a store with `fill`, and commits it by moving [`LAYOUT`] into place.
pub(super) fn create(
    dir: &Path,
    owner: Owner,
    fill: impl FnOnce(&Path) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let unfinished = dir.join(UNFINISHED);
    let io = |what, source| StoreError::io(what, &unfinished, source);
    make_dir(dir)?;
    // Otherwise a second agent could delete this unfinished store as abandoned.
    let _one_at_a_time = lock::take(dir)?;
    if is_present(dir)? {
        return Ok(());
    }
    // Remove the marker last: it is what permits this cleanup.
    for part in MOVED_FIRST.into_iter().chain([UNFINISHED]) {
        remove_all(&dir.join(part))?;
    }
    fs::create_dir(&unfinished).map_err(|error| io("create the directory", error))?;
    fs::create_dir(snapshot_dir(&unfinished)).map_err(|error| io("create the snapshot directory", error))?;
    write_durably(&layout_file(&unfinished), owner.file().as_bytes())?;
    fill(&unfinished)?;
    sync_dir(&snapshot_dir(&unfinished))?;
    sync_dir(&unfinished)?;
    sync_dir(dir)?;
    for part in MOVED_FIRST {
        move_out(&unfinished, dir, part)?;
    }
    sync_dir(dir)?;
    move_out(&unfinished, dir, LAYOUT)?;
    sync_dir(dir)?;
    remove_leftovers(dir)
}

/// Cleans up after a creation that was interrupted in its last step.
pub(super) fn remove_leftovers(dir: &Path) -> Result<(), StoreError> {
    let unfinished = dir.join(UNFINISHED);
    match fs::remove_dir(&unfinished) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(StoreError::io("remove the temporary directory", &unfinished, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Creates the directory durably if it is missing.
fn make_dir(dir: &Path) -> Result<(), StoreError> {
    if dir.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(dir).map_err(|error| StoreError::io("create the directory", dir, error))?;
    match dir.parent() {
        Some(parent) if parent.as_os_str().is_empty() => sync_dir(Path::new(".")),
        Some(parent) => sync_dir(parent),
        None => Ok(()),
    }
}

fn remove_all(path: &Path) -> Result<(), StoreError> {
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(|source| StoreError::io("remove an unfinished store", path, source))
}

fn move_out(from: &Path, to: &Path, part: &str) -> Result<(), StoreError> {
    let place = to.join(part);
    let moved = match fs::symlink_metadata(&place) {
        Ok(_) => Err(std::io::ErrorKind::AlreadyExists.into()),
        Err(_) => fs::rename(from.join(part), &place),
    };
    moved.map_err(|source| StoreError::io("move the new store into place", &place, source))
}

/// Refuses a store that is damaged, of another node or mesh, or of a newer format.
pub(super) fn verify(dir: &Path, owner: Owner) -> Result<(), StoreError> {
    let file = layout_file(dir);
    let lost = |why: &str| StoreError::Lost { file: file.clone(), why: why.into() };
    let size = match fs::metadata(&file) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(lost("the file is missing, so the directory's owner is unknown"));
        }
        Err(source) => return Err(StoreError::io("access the file", &file, source)),
    };
    if size > LAYOUT_BYTES_MAX {
        return Err(lost("the file is too long"));
    }
    let text = fs::read(&file).map_err(|source| StoreError::io("read", &file, source))?;
    let text = String::from_utf8(text).map_err(|_| lost("it is not text"))?;
    let mut lines = text.lines();
    if lines.next() != Some(TITLE) {
        return Err(lost("it does not begin with \"stead store\""));
    }
    let format =
        lines.next().and_then(|line| line.strip_prefix("format ")).and_then(|value| value.parse().ok());
    let format: u32 = format.ok_or_else(|| lost("the format version is missing"))?;
    if format > FORMAT {
        return Err(StoreError::Newer { file, format, known: FORMAT });
    }
    let cluster =
        lines.next().and_then(|line| line.strip_prefix("cluster ")).and_then(|value| value.parse().ok());
    let node = lines.next().and_then(|line| line.strip_prefix("node ")).and_then(|value| value.parse().ok());
    let (Some(cluster), Some(node), None) = (cluster, node, lines.next()) else {
        return Err(lost("the mesh or node ID is missing or invalid"));
    };
    let found = Owner { cluster, node };
    if found == owner {
        Ok(())
    } else {
        Err(StoreError::Foreign { file, found: found.words(), expected: owner.words() })
    }
}

/// Writes a new file and syncs its content (its name is durable once the directory is synced).
pub(super) fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    let write = || {
        let mut file = File::create(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    write().map_err(|source| StoreError::io("write", path, source))
}

/// Makes the names in a directory durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), StoreError> {
    let sync = || File::open(dir)?.sync_all();
    sync().map_err(|source| StoreError::io("sync the directory", dir, source))
}
