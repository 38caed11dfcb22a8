//! Files that were deleted or replaced because another server has done so.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::PathBuf;

use stead_proto::features::files::FilePath;
use stead_proto::features::files::history::{KEPT_MS, KEPT_MS_MIN};
use stead_proto::limits::FREE_BYTES_MIN;

use super::tree::modified_unix_ms;
use crate::base::clock;
use crate::base::disk::{ensure_room, free_bytes};
use crate::base::replace::{self, Replacement};

/// With less room, the trash is emptied sooner. Copying stops at half of this.
const ROOMY_BYTES: u64 = 2 * FREE_BYTES_MIN;

/// Has a directory for each day.
pub(super) struct Trash(pub(super) PathBuf);

impl Trash {
    /// Only a file's first version of each day is kept, so a peer cannot push it out by further changes.
    pub(super) fn keep(&self, path: &FilePath, file: File) -> io::Result<()> {
        self.keep_in(&day(clock::unix_ms()), path, file)
    }

    /// Keeps what the operator's request with this log index replaces, whatever else has happened that day.
    pub(super) fn keep_for(&self, index: u64, path: &FilePath, file: File) -> io::Result<()> {
        self.keep_in(&format!("{}-command-{index}", day(clock::unix_ms())), path, file)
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

    fn keep_in(&self, directory: &str, path: &FilePath, mut file: File) -> io::Result<()> {
        let place = self.0.join(directory).join(std::ffi::OsStr::from_bytes(path.as_bytes()));
        if place.is_file() {
            return Ok(());
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(place.parent().unwrap_or(&self.0))?;
        let (found, mut replacement) = (file.metadata()?, Replacement::by_way_of(self.0.join("new"), &place));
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
        for entry in
            fs::read_dir(&self.0).into_iter().flatten().flatten().filter(|entry| *entry.file_name() < *oldest)
        {
            // It is tried again soon.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Such as `2027-01-15`, in UTC.
fn day(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default().strftime("%Y-%m-%d").to_string()
}
