//! The thread that has the holder's Redis or Valkey save its changes, for a `redis` section and for a mirror.
//! `stead_proto::features::files::unsaved` says why, and how often.
//!
//! **Invariant.** It changes no setting and no key, and makes no dump for a Redis that would make none itself. So a restart, a move or the
//! removal of stead finds the files that Redis expects.

mod connection;
mod logins;
mod process;
mod saver;
pub(super) mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use stead_proto::features::files::spec::FilesKind;
use stead_proto::features::files::unsaved::{SaveObstacle, Transfer, UNSAVED_SINCE};
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::values::is_within;
use tokio::runtime::Runtime;

use super::job::Job;
use crate::features::jobs::CommandLine;
use process::Process;
use saver::{Pace, Saver, Unasked};

/// How soon a new lease is noticed.
const TICK: Duration = Duration::from_millis(500);

struct Saving<'a> {
    job: &'a Job,
    runtime: &'a Runtime,
    /// `None` for a Redis that saves elsewhere.
    savers: BTreeMap<Process, Option<Saver>>,
    /// While the Redis of a `redis` section is not found.
    missing: Option<Unasked>,
}

/// Ends with the section's own thread.
pub(super) fn run(job: &Job, runtime: &Runtime) {
    let mut saving = Saving { job, runtime, savers: BTreeMap::new(), missing: None };
    let mut next_round = Instant::now();
    while job.is_wanted() && Arc::strong_count(&job.saves) > 1 {
        if !job.has_lease() {
            saving.savers.clear();
            saving.missing = None;
            saving.publish();
            next_round = Instant::now();
        } else if Instant::now() >= next_round && job.handover().is_none() {
            saving.round();
            next_round = Instant::now() + job.half();
        }
        let rest = next_round.saturating_duration_since(Instant::now());
        thread::sleep(if rest.is_zero() { TICK } else { rest.min(TICK) });
    }
}

impl Saving<'_> {
    fn round(&mut self) {
        self.find_processes();
        let pace = self.pace();
        for saver in self.savers.values_mut().flatten() {
            saver.look(pace);
        }
        // A save may take long, and the reports must count that time.
        self.publish();
        for saver in self.savers.values_mut().flatten() {
            if saver.save_if_due(pace) {
                self.job.saves.announce_dump();
            }
        }
        self.publish();
    }

    fn find_processes(&mut self) {
        let running = Process::all();
        self.savers.retain(|process, _| running.contains(process));
        for process in running {
            if !self.savers.contains_key(&process)
                && let Some(command) = self.command_of(process)
            {
                let is_ours = self.saves_here(process, &command);
                self.savers.insert(process, is_ours.then(|| Saver::new(process, command)));
            }
        }
        let is_expected = matches!(self.job.spec.kind, FilesKind::Redis { .. });
        if is_expected && self.savers.values().all(Option::is_none) {
            self.missing.get_or_insert_with(|| Unasked::new(SaveObstacle::Unreachable));
        } else {
            self.missing = None;
        }
    }

    fn publish(&self) {
        let mut all = Vec::from_iter(self.savers.values().flatten().filter_map(Saver::saved));
        if let Some(missing) = &self.missing {
            all.extend(missing.by_files(Path::new(&self.job.spec.path), self.pace()));
        }
        self.job.saves.set(all);
    }

    /// `None` while systemd or Docker does not answer. A process of neither has an empty one.
    fn command_of(&self, process: Process) -> Option<CommandLine> {
        let (state, spec) = (self.job.context.state(), &self.job.spec);
        let cgroup = process.cgroup();
        let is_its_unit =
            |target: &&JobTarget| cgroup.trim_end().split('/').any(|part| part == target.name());
        let unit = state.site.jobs_of(spec.writer()?).map(|(_, target)| target).find(is_its_unit);
        let of_section = state.site.redis_of(spec).filter(|_| process.is_in(Path::new(&spec.path)));
        match of_section.or(unit).cloned().or_else(|| process::container_of(&cgroup)) {
            Some(target) => self.runtime.block_on(CommandLine::of(&target)),
            None => Some(CommandLine::default()),
        }
    }

    fn saves_here(&self, process: Process, command: &CommandLine) -> bool {
        let top = Path::new(&self.job.spec.path);
        if process.is_in(top) {
            return true;
        }
        let (Some(mirror), Some(directory)) = (self.job.spec.mirror(), process.directory()) else {
            return false;
        };
        let Some(on_host) = command.on_host(&directory).filter(|on_host| process.is_in(on_host)) else {
            return false;
        };
        let real = on_host.canonicalize().unwrap_or(on_host);
        let Ok(inner) = real.strip_prefix(top) else { return false };
        !mirror.exclude.iter().any(|excluded| is_within(inner.as_os_str().as_encoded_bytes(), excluded))
    }

    fn pace(&self) -> Pace {
        let has_pieces = self.job.context.states.borrow().version >= UNSAVED_SINCE;
        let is_mirror = self.job.spec.mirror().is_some();
        let transfer = if has_pieces && !is_mirror { Transfer::Changes } else { Transfer::Whole };
        Pace { look_every: self.job.half(), transfer }
    }
}
