//! The backup of a mirror. A standby takes no snapshot while `tar` reads.
//!
//! **Invariant.** An archive is of one instant: it fails if anything has changed meanwhile.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use stead_proto::features::files::spec::{Mirror, Owners};
use tokio::process::Command;

use crate::features::files::sandbox::{Purpose, User};
use crate::features::files::tree::Tree;

/// Its time is when the directory was last whole and current. A backup holds a shared lock on it.
const MARKER: &str = "current";
const AGE_MAX: Duration = Duration::from_secs(1_800);
/// Gets an option for the owners, and the excluded paths. Those are plain, so the shell may split them. The pause keeps the
/// changes before it apart from those during the backup, whatever the resolution of the kernel's times.
const SCRIPT: &str = r#"set -f; for path; do not_read="$not_read --exclude=./$path" not_checked="$not_checked -path ./$path -o"; done
begun=$(date +%s.%N); sleep 0.05
tar --create --sort=name --format=posix --pax-option=delete=atime,delete=ctime,exthdr.name=%d/PaxHeaders/%f --sparse --acls \
    --xattrs --xattrs-include='user.*' --warning=no-file-ignored --warning=no-file-changed $0 --exclude='.stead-*' --anchored $not_read . || [ $? = 1 ] || exit
changed=$(find . \( $not_checked -name '.stead-*' \) -prune -o -newerct "@$begun" -print -quit) && [ -z "$changed" ] && exit
echo 'error: the directory has changed during the backup. Only a standby can keep it still' >&2; exit 1"#;

pub(in crate::features::files) fn command(
    tree: &Tree,
    mirror: &Mirror,
    home: &Path,
) -> io::Result<(Command, File)> {
    let marker = File::open(home.join(MARKER)).ok();
    let is_current = |marker: &File| {
        let at = marker.lock_shared().and_then(|()| marker.metadata()?.modified());
        at.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < AGE_MAX))
    };
    let marker =
        marker.filter(is_current).ok_or_else(|| io::Error::other("this server's copy is not current"))?;
    let root = User { id: 0, group: 0, other_groups: Vec::new() };
    let mut command = tree.command_of(&root, "/bin/sh", Purpose::Archive)?;
    let owners = if mirror.owners == Owners::Numbers { "--numeric-owner" } else { "" };
    command.args(["-c", SCRIPT, owners]).args(&mirror.exclude);
    Ok((command, marker))
}

/// The marker, for the thread of the mirror.
pub(super) struct Marker(File);

impl Marker {
    pub(super) fn open(home: &Path) -> io::Result<Self> {
        crate::features::files::trash::make_directory(home)?;
        let is_new = !home.join(MARKER).exists();
        let marker = Self(fs::OpenOptions::new().create(true).append(true).open(home.join(MARKER))?);
        if is_new {
            marker.set_current(None)?;
        }
        Ok(marker)
    }

    /// Returns `false` during a backup. Otherwise none begins until this is dropped.
    pub(super) fn try_lock(&self) -> bool {
        self.0.try_lock().is_ok()
    }

    /// `None` if the directory is not whole.
    pub(super) fn set_current(&self, age: Option<Duration>) -> io::Result<()> {
        self.0.set_modified(
            age.and_then(|age| SystemTime::now().checked_sub(age)).unwrap_or(SystemTime::UNIX_EPOCH),
        )
    }
}
