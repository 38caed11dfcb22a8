//! What tells that a mirror will outgrow its limits.

use std::fs::File;

use stead_proto::features::files::outlook::{DATABASE_BYTES_MAX, Growth, PATH_BYTES_MAX};
use stead_proto::limits::DAY_MS;

use super::manifest::Manifest;
use super::scope::is_database;

const MEASURED_DAYS: u64 = 7;

/// Files from before `shared_unix_ms` do not count: a site that was just unpacked has only new ones.
pub(super) fn measure(top: &File, manifest: &Manifest, shared_unix_ms: u64, now_unix_ms: u64) -> Growth {
    let since_unix_ms = now_unix_ms.saturating_sub(MEASURED_DAYS * DAY_MS).max(shared_unix_ms);
    let recent = manifest.inodes().filter(|(_, inode)| inode.modified_unix_ms() > since_unix_ms).count();
    let per_day = u64::try_from(recent).unwrap_or(u64::MAX) / MEASURED_DAYS;

    let mut large = manifest.files().filter(|(_, inode)| inode.bytes > DATABASE_BYTES_MAX);
    let large_database = large.find(|(path, _)| is_database(top, path.as_bytes())).map(|(path, _)| {
        let mut path = String::from_utf8_lossy(path.as_bytes()).into_owned();
        path.truncate(path.floor_char_boundary(PATH_BYTES_MAX));
        path
    });
    Growth { entries_per_day: per_day.try_into().unwrap_or(u32::MAX), large_database }
}
