//! Counts the ACLs and attributes of a directory. `find` cannot see them, and the proof of a backup must not rely on `tar` alone.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use rustix::fs::{Mode, OFlags, openat};
use stead_proto::features::files::RESERVED;

use super::disk::{Key, key_of};
use crate::base::attributes::{self, ACCESS_LISTS, ACL_GROUP, ACL_HEADER, ACL_USER};
use crate::base::no_follow::{is_absent, path_of};

const ACL_ENTRY_BYTES: usize = 8;

/// Archives have these numbers, so their meaning does not change.
#[derive(Default)]
pub(super) struct Totals {
    /// The entries of ACLs that name a user or a group.
    named: usize,
    attributes: usize,
    attribute_bytes: usize,
    /// A file with several names counts once.
    counted: BTreeSet<Key>,
}

impl Totals {
    /// Of all that `tar` stores. No link is followed.
    pub(super) fn of(top: Arc<File>, exclude: &[String]) -> io::Result<Self> {
        let mut totals = Self::default();
        // Each with its open parent, and its path from the top.
        let mut unread = vec![(top, PathBuf::from("."), PathBuf::new())];
        while let Some((parent, name, path)) = unread.pop() {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let entry = match openat(&parent, &name, flags, Mode::empty()).map_err(io::Error::from) {
                Err(error) if is_absent(&error) => continue,
                opened => Arc::new(File::from(opened?)),
            };
            let found = entry.metadata()?;
            if attributes::has_any(&path_of(&parent).join(name)) {
                totals.add(&entry, &found)?;
            }
            if !found.is_dir() {
                continue;
            }
            for inner in fs::read_dir(path_of(&entry))? {
                let name = inner?.file_name();
                let is_excluded = exclude.iter().any(|excluded| Path::new(excluded) == path.join(&name));
                if !is_excluded && !name.as_bytes().starts_with(RESERVED.as_bytes()) {
                    unread.push((entry.clone(), PathBuf::from(&name), path.join(name)));
                }
            }
        }
        Ok(totals)
    }

    fn add(&mut self, entry: &File, found: &Metadata) -> io::Result<()> {
        // `tar` stores no socket, and each name of a pipe as a pipe of its own.
        let is_new = self.counted.insert(key_of(found)) || found.file_type().is_fifo();
        if !is_new || found.file_type().is_socket() {
            return Ok(());
        }
        for (name, value) in attributes::read(entry)? {
            if ACCESS_LISTS.contains(&name.as_slice()) {
                let entries = value.strip_prefix(&ACL_HEADER).unwrap_or_default().chunks(ACL_ENTRY_BYTES);
                self.named += entries.filter(|entry| matches!(entry, [ACL_USER | ACL_GROUP, ..])).count();
            } else if attributes::is_of_application(&name) {
                self.attributes += 1;
                self.attribute_bytes += value.len();
            }
        }
        Ok(())
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}-{}", self.named, self.attributes, self.attribute_bytes)
    }
}
