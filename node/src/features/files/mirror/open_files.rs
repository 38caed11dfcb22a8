//! The files that some processes have open. A write through a mapping raises no event, and often changes no time.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};

#[derive(Default)]
pub(super) struct OpenFiles {
    /// The inodes of shared mappings that can be written. The kernel may show another device for them than stat(2) does.
    pub(super) mapped: BTreeSet<u64>,
    /// A mapping of one of these may have come and gone.
    pub(super) files: Vec<Metadata>,
}

impl OpenFiles {
    pub(super) fn of(processes: &[u32]) -> Self {
        let mut all = Self::default();
        for process in processes {
            let maps = fs::read(format!("/proc/{process}/maps")).unwrap_or_default();
            all.mapped.extend(String::from_utf8_lossy(&maps).lines().filter_map(writable_inode));
            let descriptors = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
            all.files.extend(
                descriptors.filter_map(|entry| fs::metadata(entry.path()).ok()).filter(Metadata::is_file),
            );
        }
        all
    }
}

/// A line has the addresses, the permissions, the offset, the device and the inode (`proc_pid_maps(5)`).
fn writable_inode(line: &str) -> Option<u64> {
    let mut fields = line.split_ascii_whitespace();
    let permissions = fields.nth(1)?;
    if permissions.contains('w') && permissions.ends_with('s') { fields.nth(2)?.parse().ok() } else { None }
}
