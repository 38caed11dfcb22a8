//! The directory through which the agent, the guard and `stead if-holder` talk about one endpoint. Every user can read it.
//!
//! | name | content |
//! |---|---|
//! | `permit` | a link whose target is the permit's instant on `CLOCK_BOOTTIME`, in nanoseconds |
//! | `finish` | the same in its place, while the jobs may end in their own time |
//! | `programs.json` | what the guard starts and stops |
//! | `guarded` | exists while the guard runs. No unit of a job starts without it |
//! | `started.json` | the jobs that have run under this guard, or the one whose restart it is. They are not started a second time |
//! | `start-NAME` | exists if the agent itself has stopped that job, so that the guard starts it again |
//! | `killed` | exists if the jobs were killed because the lease had ended |
//! | `mirrors` | a link whose target lists the endpoint's mirrors, with commas |
//! | `ready-NAME` | exists while that mirror is ready for the jobs. Nothing starts unless all are |
//! | `pause`, `frozen.json` | the guard's socket for pauses, and what it has frozen for one |
//! | `lease-end` | a link like `permit`, with the end of the last lease under which the jobs may run |
//! | `freezes`, `without-lease.json` | exists if nothing may run after that end; what the guard has frozen then |
//!
//! A running command holds a shared lock on the directory. The files outlast an upgrade, so their formats do not change.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use stead_proto::features::jobs::LeaseEnd;
use stead_proto::features::jobs::permits::{Permit, is_valid};
use stead_proto::id::Name;
use stead_proto::time::Instant;

use super::programs::Programs;
use crate::base::disk::read_json;
use crate::base::{clock, replace};

const PERMIT: &str = "permit";
const FINISH: &str = "finish";
const LEASE_END: &str = "lease-end";
const MIRRORS: &str = "mirrors";
const PROGRAMS: &str = "programs.json";
const STARTED: &str = "started.json";

/// That of the agent in this process, for [`ask_for_start`].
static ROOT: OnceLock<PathBuf> = OnceLock::new();

#[derive(Debug)]
pub(super) struct Place(pub(super) PathBuf);

/// The directories of all endpoints, for the event loop. They are on a tmpfs, so it does not wait.
#[derive(Debug)]
pub(crate) struct Guards(PathBuf);

impl Guards {
    pub(crate) fn beside(run_dir: &Path) -> Self {
        Self(root_beside(run_dir))
    }

    /// Without a directory there is no permit either.
    pub(crate) fn tell(&self, endpoint: &Name, end: LeaseEnd, now: Instant) {
        let place = Place::new(&self.0, endpoint.as_str());
        let told = match end {
            LeaseEnd::Moves(_) if place.lease_end() <= now => return,
            LeaseEnd::Moves(at) | LeaseEnd::Is(at) => place.set_instant(LEASE_END, at),
        };
        // A missing link counts as an end in the past, and its removal needs no space.
        if told.is_err() {
            let _ = remove(&place.0.join(LEASE_END));
        }
    }
}

/// Only root can enter the run directory itself.
pub(super) fn root_beside(run_dir: &Path) -> PathBuf {
    let mut root = run_dir.components().as_path().as_os_str().to_owned();
    root.push("-jobs");
    root.into()
}

pub(super) fn set_root_of_agent(root: &Path) {
    ROOT.get_or_init(|| root.into());
}

/// Tells the guard of a job that its stop was not the operator's.
pub(super) fn ask_for_start(job: &str) {
    let Some(root) = ROOT.get() else { return };
    for endpoint in endpoints(root) {
        let place = Place::new(root, &endpoint);
        if place.programs().is_store(job) {
            // Without it, the store starts when the wait for an operator ends.
            let _ = fs::write(place.start_marker(job), "");
        }
    }
}

/// The endpoints that have a directory.
pub(super) fn endpoints(root: &Path) -> Vec<String> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

impl Place {
    pub(super) fn new(root: &Path, endpoint: &str) -> Self {
        Self(root.join(endpoint))
    }

    /// A guard that finds no programs ends, and stops nothing.
    pub(super) fn remove_all(root: &Path, is_gone: impl Fn(&str) -> bool) {
        for endpoint in endpoints(root).into_iter().filter(|endpoint| is_gone(endpoint)) {
            let _ = fs::remove_file(root.join(&endpoint).join(PROGRAMS));
            let _ = fs::remove_dir_all(root.join(endpoint));
        }
    }

    pub(super) fn permit(&self) -> Option<Instant> {
        self.instant(PERMIT)
    }

    pub(super) fn may_finish(&self) -> bool {
        self.instant(FINISH).is_some_and(|permit| is_valid(permit, clock::now()))
    }

    pub(super) fn has_valid_permit(&self) -> bool {
        self.permit().is_some_and(|permit| is_valid(permit, clock::now()))
    }

    pub(super) fn lease_end(&self) -> Instant {
        self.instant(LEASE_END).unwrap_or(Instant::ZERO)
    }

    pub(super) fn has_lease(&self) -> bool {
        clock::now() < self.lease_end()
    }

    pub(super) fn freeze_marker(&self) -> PathBuf {
        self.0.join("freezes")
    }

    /// Whether other servers rely on it that nothing runs here now.
    pub(super) fn must_stand_still(&self) -> bool {
        self.freeze_marker().exists() && !self.has_lease()
    }

    pub(super) fn set_permit(&self, permit: Permit, mirrors: &[String]) -> io::Result<()> {
        if !self.0.exists() {
            fs::create_dir_all(&self.0)?;
            self.0
                .ancestors()
                .take(2)
                .try_for_each(|path| fs::set_permissions(path, Permissions::from_mode(0o755)))?;
        }
        let set = |name, at| self.set_instant(name, at);
        let unset = |name| remove(&self.0.join(name));
        if self.mirrors() != mirrors {
            replace::volatile_link(&self.0.join(MIRRORS), Path::new(&format!(",{}", mirrors.join(","))))?;
        }
        match permit {
            Permit::Run(at) => set(PERMIT, at).and(unset(FINISH)),
            Permit::Finish(at) => set(FINISH, at).and(unset(PERMIT)),
            Permit::Wait => Ok(()),
            Permit::Stop => unset(PERMIT).and(unset(FINISH)),
        }
    }

    pub(super) fn programs(&self) -> Programs {
        read_json(&self.0.join(PROGRAMS)).unwrap_or_default()
    }

    pub(super) fn set_programs(&self, programs: &Programs) -> io::Result<()> {
        if self.programs() == *programs {
            return Ok(());
        }
        replace::private_file(&self.0.join(PROGRAMS), serde_json::to_vec(programs)?.as_slice())
    }

    pub(super) fn marker(&self) -> PathBuf {
        self.0.join("guarded")
    }

    /// `None` without a guard, or with one of an earlier release.
    pub(super) fn started(&self) -> Option<BTreeSet<String>> {
        read_json(&self.0.join(STARTED))
    }

    pub(super) fn set_started(&self, jobs: &BTreeSet<String>) -> io::Result<()> {
        replace::private_file(&self.0.join(STARTED), serde_json::to_vec(jobs)?.as_slice())
    }

    pub(super) fn forget_started(&self) -> io::Result<()> {
        remove(&self.0.join(STARTED))
    }

    pub(super) fn start_marker(&self, job: &str) -> PathBuf {
        self.0.join(format!("start-{job}"))
    }

    pub(super) fn kill_marker(&self) -> PathBuf {
        self.0.join("killed")
    }

    pub(super) fn ready_marker(&self, mirror: &str) -> PathBuf {
        self.0.join(format!("ready-{mirror}"))
    }

    pub(super) fn are_mirrors_ready(&self) -> bool {
        self.mirrors().iter().all(|mirror| self.ready_marker(mirror).exists())
    }

    pub(super) fn mirrors(&self) -> Vec<String> {
        let list = fs::read_link(self.0.join(MIRRORS)).unwrap_or_default();
        list.to_string_lossy().split(',').filter(|name| !name.is_empty()).map(String::from).collect()
    }

    /// Counts a command as running until the result is dropped. The permit must be read afterwards.
    pub(super) fn enter(&self) -> io::Result<File> {
        let directory = File::open(&self.0)?;
        directory.lock_shared().map(|()| directory)
    }

    pub(super) fn is_in_use(&self) -> bool {
        File::open(&self.0).is_ok_and(|directory| directory.try_lock().is_err())
    }

    fn set_instant(&self, name: &str, at: Instant) -> io::Result<()> {
        replace::volatile_link(&self.0.join(name), Path::new(&at.as_ns().to_string()))
    }

    fn instant(&self, name: &str) -> Option<Instant> {
        Some(Instant::from_ns(fs::read_link(self.0.join(name)).ok()?.to_str()?.parse().ok()?))
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_does_not_thaw_the_jobs() {
        let directory = tempfile::tempdir().unwrap();
        let guards = Guards::beside(&directory.path().join("run"));
        let (place, at) = (Place::new(&guards.0, "www"), Instant::from_ns);
        place.set_permit(Permit::Wait, &[]).unwrap();
        for (now, end, result) in [
            (1, LeaseEnd::Moves(at(3)), 0),
            (1, LeaseEnd::Is(at(3)), 3),
            (2, LeaseEnd::Moves(at(4)), 4),
            (4, LeaseEnd::Moves(at(6)), 4),
            (5, LeaseEnd::Is(at(7)), 7),
            (6, LeaseEnd::Moves(Instant::ZERO), 0),
        ] {
            guards.tell(&"www".parse().unwrap(), end, at(now));
            assert_eq!(place.lease_end(), at(result), "{end:?} at {now}");
        }
    }
}
