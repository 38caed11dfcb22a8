//! Clears what a run has left in this server's repository if its agent was killed, its power was cut, or its disk was full.
//!
//! **Invariant.** It deletes only what restic would refuse to read, or what no process uses any more.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use sha2::{Digest as _, Sha256};

use crate::base::text::hex;

/// restic writes each file under a name with this in it, and then renames it.
const TEMPORARY: &str = "-tmp-";

/// What restic must do before the next dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    Nothing,
    RebuildIndex,
}

/// Whether no restic runs on this machine. restic's own test for a stale lock trusts a process id, which a reboot gives to another.
pub(super) fn is_unused() -> bool {
    let is_restic = |process: fs::DirEntry| {
        let status = fs::read_to_string(process.path().join("stat")).unwrap_or_default();
        status.contains(" (restic") && !status.contains(") Z ")
    };
    fs::read_dir("/proc").is_ok_and(|processes| !processes.flatten().any(is_restic))
}

/// Nothing must be using the repository.
pub(super) fn remove_locks(repository: &Path) -> io::Result<()> {
    files_in(&repository.join("locks")).iter().try_for_each(fs::remove_file)
}

/// `restic init` writes `config` last, and refuses to start over.
pub(super) fn undo_half_creation(repository: &Path) -> io::Result<()> {
    let config = repository.join("config");
    let has_config = fs::metadata(&config).is_ok_and(|config| config.len() > 0);
    let has_content = !files_in(&repository.join("snapshots")).is_empty() || !packs(repository).is_empty();
    if has_config || has_content || !repository.exists() {
        return Ok(());
    }
    if config.exists() {
        fs::remove_file(config)?;
    }
    files_in(&repository.join("keys")).iter().try_for_each(fs::remove_file)
}

/// Deletes half-written files. Packs are large, so only those are read that were written since an interrupted run began. Blocks.
pub(super) fn remove_torn(repository: &Path, interrupted_since: Option<SystemTime>) -> io::Result<Repair> {
    let is_of_that_run = |path: &PathBuf| {
        let written = fs::metadata(path).and_then(|file| file.modified());
        interrupted_since.is_some_and(|since| written.is_ok_and(|written| written >= since))
    };
    let snapshots = files_in(&repository.join("snapshots"));
    let mut repair = Repair::Nothing;
    for index in files_in(&repository.join("index")) {
        if remove_if_torn(&index)? {
            repair = Repair::RebuildIndex;
        }
    }
    let mut has_lost_pack = false;
    for pack in packs(repository).into_iter().filter(is_of_that_run) {
        has_lost_pack |= remove_if_torn(&pack)?;
    }
    for snapshot in snapshots {
        // It may need that pack, and would then fail each later check.
        if has_lost_pack && is_of_that_run(&snapshot) {
            fs::remove_file(&snapshot)?;
        } else {
            remove_if_torn(&snapshot)?;
        }
    }
    Ok(if has_lost_pack { Repair::RebuildIndex } else { repair })
}

/// Nothing must be using the repository.
pub(super) fn remove_temporary(repository: &Path) -> io::Result<()> {
    let mut files = packs(repository);
    files.extend(files_in(&repository.join("index")));
    files.extend(files_in(&repository.join("snapshots")));
    files.retain(|path| name_of(path).contains(TEMPORARY));
    files.iter().try_for_each(fs::remove_file)
}

/// The size of all packs.
pub(super) fn packed_bytes(repository: &Path) -> u64 {
    packs(repository).iter().filter_map(|pack| fs::metadata(pack).ok()).map(|pack| pack.len()).sum()
}

/// A whole file has the SHA-256 of its content as its name.
fn remove_if_torn(path: &Path) -> io::Result<bool> {
    let name = name_of(path);
    if name.len() != 64 || !name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(false);
    }
    let mut file = File::open(path)?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 1 << 20];
    while let read @ 1.. = file.read(&mut buffer)? {
        hasher.update(buffer.get(..read).unwrap_or_default());
    }
    if hex(&hasher.finalize()) == name {
        return Ok(false);
    }
    tracing::warn!(path = %path.display(), "removed a half-written file from a backup's repository");
    fs::remove_file(path)?;
    Ok(true)
}

fn packs(repository: &Path) -> Vec<PathBuf> {
    files_in(&repository.join("data")).iter().flat_map(|directory| files_in(directory)).collect()
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
