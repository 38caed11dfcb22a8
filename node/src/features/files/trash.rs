//! Files that were deleted or replaced because another server has done so.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use base64ct::{Base64UrlUnpadded, Encoding as _};
use stead_proto::features::files::FilePath;
use stead_proto::features::files::history::{KEPT_MS, KEPT_MS_MIN};
use stead_proto::limits::{FREE_BYTES_MIN, FREE_INODES_MIN};

use super::tree::modified_unix_ms;
use crate::base::clock;
use crate::base::disk::{ensure_room, free_bytes, total_and_free_bytes};
use crate::base::replace::{self, Replacement};

/// With less room, the trash is emptied sooner. Copying stops at half of this.
const ROOMY_BYTES: u64 = 2 * FREE_BYTES_MIN;
/// With less, all that stead keeps for an undo is given up, the oldest first. Then the copying need not stop.
const TIGHT_BYTES: u64 = FREE_BYTES_MIN + FREE_BYTES_MIN / 4;
/// The record of a day's changes, which also counts the quota.
pub(super) const JOURNAL: &str = ".stead-journal";
const LATER: &str = ".stead-later";

/// Has a directory for each day.
pub(super) struct Trash(pub(super) PathBuf);

impl Trash {
    /// Where a file's first version of a day is kept. A peer cannot push that out by further changes.
    pub(super) fn first_place(&self, unix_ms: u64, path: &FilePath) -> PathBuf {
        self.0.join(day(unix_ms)).join(OsStr::from_bytes(path.as_bytes()))
    }

    /// Where a later version is kept for an undo, while [`Self::has_spare_room`].
    pub(super) fn later_place(&self, unix_ms: u64, hash: [u8; 32]) -> PathBuf {
        self.0.join(day(unix_ms)).join(LATER).join(name_of(hash))
    }

    pub(super) fn has_spare_room(&self) -> bool {
        // Unit tests also run on small disks.
        cfg!(test)
            || total_and_free_bytes(&self.0)
                .is_some_and(|[total, free]| free >= (total / 5).clamp(ROOMY_BYTES, 10 * ROOMY_BYTES))
    }

    pub(super) fn make_day(&self, unix_ms: u64) -> io::Result<PathBuf> {
        let directory = self.0.join(day(unix_ms));
        make_directory(&directory).map(|()| directory)
    }

    /// Keeps what the operator's request with this log index replaces, whatever else has happened that day.
    pub(super) fn keep_for(&self, index: u64, path: &FilePath, file: File) -> io::Result<()> {
        let directory = self.0.join(format!("{}-command-{index}", day(clock::unix_ms())));
        self.keep_at(&directory.join(OsStr::from_bytes(path.as_bytes())), file)
    }

    /// For each file, the first version that came here at or after that time.
    pub(super) fn since(&self, unix_ms: u64) -> BTreeMap<FilePath, PathBuf> {
        let days = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let (mut first, first_day) = (BTreeMap::<FilePath, (u64, PathBuf)>::new(), day(unix_ms));
        for top in days.filter(|entry| *entry.file_name() >= *first_day).map(|entry| entry.path()) {
            let mut directories = vec![top.clone()];
            while let Some(directory) = directories.pop() {
                for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                    let (place, Ok(found)) = (entry.path(), entry.metadata()) else { continue };
                    let name = place.strip_prefix(&top).unwrap_or(&place).as_os_str().as_bytes().to_vec();
                    let at = modified_unix_ms(&found);
                    match FilePath::try_from(name) {
                        Ok(_) if found.is_dir() => directories.push(place),
                        Ok(path)
                            if at >= unix_ms
                                && first.get(&path).is_none_or(|(earliest, _)| at < *earliest) =>
                        {
                            first.insert(path, (at, place));
                        }
                        Ok(_) | Err(_) => {}
                    }
                }
            }
        }
        first.into_iter().map(|(path, (_, place))| (path, place)).collect()
    }

    /// Does nothing if that place is taken.
    pub(super) fn keep_at(&self, place: &Path, mut file: File) -> io::Result<()> {
        if place.is_file() {
            return Ok(());
        }
        make_directory(place.parent().unwrap_or(&self.0))?;
        let (found, mut replacement) = (file.metadata()?, Replacement::by_way_of(self.0.join("new"), place));
        let copy = replacement.create(replace::PRIVATE)?;
        ensure_room(copy, found.len())?;
        io::copy(&mut file, copy)?;
        fchown(&*copy, Some(found.uid()), Some(found.gid()))?;
        copy.set_permissions(fs::Permissions::from_mode(found.mode() & 0o777))?;
        replacement.commit()
    }

    pub(super) fn expire(&self, now_unix_ms: u64) {
        let is_roomy = free_bytes(&self.0).is_none_or(|free| free >= ROOMY_BYTES);
        let oldest = day(now_unix_ms.saturating_sub(if is_roomy { KEPT_MS } else { KEPT_MS_MIN }));
        let mut days = Vec::from_iter(fs::read_dir(&self.0).into_iter().flatten().flatten());
        days.sort_by_key(fs::DirEntry::file_name);
        // What fails is tried again soon.
        for entry in days {
            if *entry.file_name() < *oldest {
                let _ = fs::remove_dir_all(entry.path());
            } else if !self.has_spare_room() {
                let _ = fs::remove_dir_all(entry.path().join(LATER));
            }
        }
        self.give_way();
    }

    /// Deletes the oldest days for as long as the disk is tight: the site needs the room more than its past.
    pub(super) fn give_way(&self) {
        self.give_way_while(|| is_tight(&self.0));
    }

    pub(super) fn give_way_while(&self, is_tight: impl Fn() -> bool) {
        if !is_tight() {
            return;
        }
        let mut days = Vec::from_iter(entries(&self.0));
        days.sort();
        for directory in days {
            let mut has_deleted = false;
            for kept in entries(&directory).filter(|kept| !kept.ends_with(JOURNAL)) {
                has_deleted |= fs::remove_dir_all(&kept).or_else(|_| fs::remove_file(&kept)).is_ok();
            }
            if has_deleted {
                tracing::info!(directory = %directory.display(), "emptied a day of the trash, because the disk is nearly full");
            }
            if !is_tight() {
                return;
            }
        }
    }
}

/// Whether the disk of `path` is so full that stead gives up what it keeps there for an undo.
pub(super) fn is_tight(path: &Path) -> bool {
    // Unit tests also run on small disks.
    if cfg!(test) {
        return false;
    }
    let Ok(disk) = rustix::fs::statvfs(path) else { return false };
    // Some file systems have no fixed number of inodes.
    let lacks_inodes = disk.f_files > 0 && disk.f_favail < 2 * FREE_INODES_MIN;
    lacks_inodes || disk.f_bavail.saturating_mul(disk.f_frsize) < TIGHT_BYTES
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

pub(super) fn make_directory(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Such as `2027-01-15`, in UTC.
pub(super) fn day(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default().strftime("%Y-%m-%d").to_string()
}

pub(super) fn name_of(hash: [u8; 32]) -> String {
    Base64UrlUnpadded::encode_string(&hash)
}
