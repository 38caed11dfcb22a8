//! Files that were deleted or replaced because another server has done so.

use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::PathBuf;

use stead_proto::files::FilePath;

use crate::clock;
use crate::disk::ensure_room;

const KEPT_MS: u64 = 14 * 86_400_000;

/// Has a directory for each day.
pub(super) struct Trash(pub(super) PathBuf);

impl Trash {
    /// Only a file's first version of each day is kept, so a peer cannot push it out by further changes.
    pub(super) fn keep(&self, path: &FilePath, mut file: File) -> io::Result<()> {
        let place = self.0.join(day(clock::unix_ms())).join(std::ffi::OsStr::from_bytes(path.as_bytes()));
        if place.is_file() {
            return Ok(());
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(place.parent().unwrap_or(&self.0))?;
        let (found, new) = (file.metadata()?, self.0.join("new"));
        let mut copy = File::create(&new)?;
        ensure_room(&copy, found.len())?;
        io::copy(&mut file, &mut copy)?;
        fchown(&copy, Some(found.uid()), Some(found.gid()))?;
        copy.set_permissions(fs::Permissions::from_mode(found.mode() & 0o777))?;
        copy.sync_all()?;
        fs::rename(new, place)
    }

    pub(super) fn expire(&self, now_unix_ms: u64) {
        let oldest = day(now_unix_ms.saturating_sub(KEPT_MS));
        for entry in
            fs::read_dir(&self.0).into_iter().flatten().flatten().filter(|it| *it.file_name() < *oldest)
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
