//! The cgroups of the jobs that run. Asking systemd or Docker for them would take longer than a pause.
//!
//! **Invariant.** A cgroup is noted before it is frozen, so another process can thaw it. What the operator has paused stays so.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::place::{Place, remove};
use crate::base::disk::read_json;
use crate::base::replace;

const CGROUPS: &str = "/sys/fs/cgroup";
/// Beside slices: version 2 where both are mounted, and Docker without systemd.
const PARENTS: [&str; 2] = ["unified", "docker"];
const FREEZE: &str = "cgroup.freeze";

#[derive(Clone, Copy)]
pub(super) enum Freeze {
    ForSnapshot,
    WithoutLease,
}

impl Freeze {
    /// Returns the cgroups that were not frozen yet.
    pub(super) fn begin(self, place: &Place) -> io::Result<Vec<PathBuf>> {
        let mut groups = of_jobs(place);
        groups.retain(|group| read(group, FREEZE).trim() == "0");
        if groups.is_empty() {
            return Ok(groups);
        }
        let all = [self.noted(place), groups.clone()].concat();
        replace::private_file(&self.note(place), serde_json::to_vec(&all)?.as_slice())?;
        for group in &groups {
            // One that is gone needs nothing.
            fs::write(group.join(FREEZE), "1")
                .or_else(|error| if group.exists() { Err(error) } else { Ok(()) })?;
        }
        Ok(groups)
    }

    pub(super) fn end(self, place: &Place) {
        for group in self.noted(place) {
            let _ = fs::write(group.join(FREEZE), "0");
        }
        let _ = remove(&self.note(place));
    }

    fn noted(self, place: &Place) -> Vec<PathBuf> {
        read_json(&self.note(place)).unwrap_or_default()
    }

    fn note(self, place: &Place) -> PathBuf {
        place.0.join(match self {
            Self::ForSnapshot => "frozen.json",
            Self::WithoutLease => "without-lease.json",
        })
    }
}

pub(super) fn are_frozen(groups: &[PathBuf]) -> bool {
    !groups.iter().any(|group| read(group, "cgroup.events").contains("frozen 0"))
}

/// Whether this kernel has only version 2, in which each job can be frozen.
pub(super) fn can_freeze() -> bool {
    Path::new(CGROUPS).join("system.slice").join(FREEZE).exists()
}

pub(super) fn processes(place: &Place) -> Vec<u32> {
    let (mut groups, mut all) = (of_jobs(place), Vec::new());
    while let Some(group) = groups.pop() {
        all.extend(read(&group, "cgroup.procs").lines().filter_map(|line| line.parse::<u32>().ok()));
        groups.extend(children(&group));
    }
    all
}

fn of_jobs(place: &Place) -> Vec<PathBuf> {
    let (programs, mut parents, mut all) = (place.programs(), vec![PathBuf::from(CGROUPS)], Vec::new());
    while let Some(parent) = parents.pop() {
        for group in children(&parent) {
            let name = group.file_name().unwrap_or_default().to_string_lossy();
            if programs.has_cgroup(&name) {
                all.push(group);
            } else if name.ends_with(".slice") || PARENTS.contains(&&*name) {
                parents.push(group);
            }
        }
    }
    all
}

fn children(group: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

fn read(group: &Path, name: &str) -> String {
    fs::read_to_string(group.join(name)).unwrap_or_default()
}
