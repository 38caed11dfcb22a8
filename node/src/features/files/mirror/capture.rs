//! Takes a snapshot of the original while the application writes: read ahead, and pause the jobs only for the last difference.

use std::io;
use std::time::{Duration, Instant};

use stead_proto::features::files::FilePath;

use super::copy::LocalCopy;
use crate::base::sys;
use crate::features::jobs::{PAUSE_MAX, Writers};

/// Each pass reads what has changed during the one before. The pause comes when so many were hardly shorter.
const SLOW_PASSES_MAX: usize = 2;
const TOO_SLOW: &str = "a short pause does not suffice to read all changes. Give a large database a section of its own, or check the server's load";
/// After a pause the jobs run so many times as long, so long pauses are rare.
const RUN_PER_PAUSE: u32 = 50;
/// One `docker exec` after another must not prevent all snapshots.
const YIELDS_FOR: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Captured {
    /// The copy has a new present state.
    Taken,
    /// That needs a pause, which must not come yet.
    PutOff,
    Failed,
}

pub(super) struct Capture {
    pub(super) next_pause: Instant,
    /// Why the last try has failed, until one succeeds. It names the first path, because each new text is a line in the incident.
    pub(super) obstacle: Option<String>,
    /// The file that has made the last try fail, if one stands out.
    pub(super) culprit: Option<FilePath>,
    /// When a pause for the next snapshot was first put off.
    yields_since: Option<Instant>,
}

impl Capture {
    pub(super) fn new() -> Self {
        Self { next_pause: Instant::now(), obstacle: None, culprit: None, yields_since: None }
    }

    /// Two pauses are at least `gap_min` apart.
    pub(super) fn run(
        &mut self,
        copy: &mut LocalCopy,
        writers: &Writers,
        gap_min: Duration,
    ) -> io::Result<Captured> {
        let begun = Instant::now();
        if copy.pass(&writers.processes(), None)? {
            return self.conclude(copy, begun);
        }
        // On a busy server, a thread that yields to the application would never catch up with it.
        sys::with_normal_priority(|| self.catch_up(copy, writers, gap_min))
    }

    fn catch_up(
        &mut self,
        copy: &mut LocalCopy,
        writers: &Writers,
        gap_min: Duration,
    ) -> io::Result<Captured> {
        let (mut shortest, mut slow_passes) = (Duration::MAX, 0);
        copy.scanner()?.slowest = None;
        while slow_passes < SLOW_PASSES_MAX {
            let begun = Instant::now();
            if copy.pass(&writers.processes(), None)? {
                return self.conclude(copy, begun);
            }
            let took = begun.elapsed();
            if took >= shortest / 4 * 3 {
                slow_passes += 1;
            }
            shortest = shortest.min(took);
        }
        if shortest > PAUSE_MAX {
            return self.fail_as_too_slow(copy);
        }
        if Instant::now() < self.next_pause || self.yields_to_exec(writers) {
            return Ok(Captured::PutOff);
        }
        let begun = Instant::now();
        let paused = writers.pause().map(|_pause| copy.pass(&writers.processes(), Some(begun + PAUSE_MAX)));
        let took = begun.elapsed();
        tracing::debug!(took_us = took.as_micros(), "paused the jobs for a snapshot");
        self.next_pause = Instant::now() + (took.min(PAUSE_MAX) * RUN_PER_PAUSE).max(gap_min);
        match paused {
            Ok(Ok(true)) if copy.scanner()?.check_skipped() => self.conclude(copy, begun),
            Ok(Ok(true)) => self.fail_as_too_slow(copy),
            Ok(Ok(false)) | Err(_) if took >= PAUSE_MAX => self.fail_as_too_slow(copy),
            Ok(Ok(false)) => self
                .fail(copy, "its writer is no job. Give that run = \"holder\", or add the path to `exclude`"),
            Ok(Err(error)) => Err(error),
            Err(_) => self.fail(
                copy,
                "the jobs cannot be paused. That needs cgroup v2, and one move after an upgrade of stead",
            ),
        }
    }

    /// Docker refuses to start a command in a frozen container.
    fn yields_to_exec(&mut self, writers: &Writers) -> bool {
        writers.is_exec_starting()
            && self.yields_since.get_or_insert_with(Instant::now).elapsed() < YIELDS_FOR
    }

    fn conclude(&mut self, copy: &mut LocalCopy, begun: Instant) -> io::Result<Captured> {
        (self.obstacle, self.yields_since) = (None, None);
        copy.conclude(begun).map(|()| Captured::Taken)
    }

    fn fail_as_too_slow(&mut self, copy: &mut LocalCopy) -> io::Result<Captured> {
        let scanner = copy.scanner()?;
        let slowest = scanner.slowest.take().filter(|(took, _)| *took >= PAUSE_MAX / 2).map(|(_, path)| path);
        if slowest.is_some() {
            scanner.busy.clone_from(&slowest);
        }
        let failed = self.fail(copy, TOO_SLOW);
        self.culprit = slowest;
        failed
    }

    fn fail(&mut self, copy: &mut LocalCopy, why: &str) -> io::Result<Captured> {
        let scanner = copy.scanner()?;
        // That forgets the files which have come and gone.
        scanner.manifest()?;
        if !self.obstacle.as_ref().is_some_and(|text| text.ends_with(why)) {
            self.obstacle = scanner.busy.as_ref().map(|path| format!("{path} keeps changing, and {why}"));
        }
        self.culprit.clone_from(&scanner.busy);
        Ok(Captured::Failed)
    }
}
