//! This server's release, for its reports.

use super::{Comparison, OwnSeen, Progress, RehearsalSeen, ReleaseSeen};
use crate::time::Instant;
use alloc::boxed::Box;

/// So many differences fit into a report, and into a line of an incident.
pub(super) const REPORTED_MAX: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct OwnRelease {
    seen: ReleaseSeen,
    wrong_since: Option<Instant>,
}

impl OwnRelease {
    pub(crate) fn take_comparison(&mut self, now: Instant, mut comparison: Option<Comparison>) {
        let is_wrong = comparison.as_ref().is_some_and(|comparison| !comparison.is_same());
        self.wrong_since = is_wrong.then(|| self.wrong_since.unwrap_or(now));
        comparison.iter_mut().for_each(|comparison| comparison.differences.truncate(REPORTED_MAX));
        self.seen.comparison = comparison;
    }

    pub(crate) fn take_progress(&mut self, index: u64, progress: Progress) {
        self.seen.sync = Some((index, progress));
    }

    pub(crate) fn take_own(&mut self, own: OwnSeen) {
        self.seen.own = own;
    }

    /// Whether this tells of a rehearsal that has just passed.
    pub(crate) fn is_new_pass(&self, rehearsal: Option<&RehearsalSeen>) -> bool {
        let last = rehearsal.and_then(|seen| seen.last.as_ref());
        let before = self.seen.rehearsal.as_ref().and_then(|seen| seen.last.as_ref());
        last.is_some_and(|last| last.failure.is_none()) && last != before
    }

    pub(crate) fn take_rehearsal(&mut self, rehearsal: Option<RehearsalSeen>) {
        self.seen.rehearsal = rehearsal;
    }

    pub(crate) const fn is_changing(&self) -> bool {
        self.seen.is_changing()
    }

    /// Whether a page that is fetched now would say nothing about the release.
    pub(crate) const fn is_mixed(&self) -> bool {
        matches!(self.seen.sync, Some((_, Progress::Installing | Progress::Undoing)))
    }

    pub(crate) fn seen(&self, now: Instant) -> Option<Box<ReleaseSeen>> {
        let wrong_ms =
            self.wrong_since.map_or(0, |since| now.since(since).as_ms().try_into().unwrap_or(u32::MAX));
        (self.seen != ReleaseSeen::default()).then(|| Box::new(ReleaseSeen { wrong_ms, ..self.seen.clone() }))
    }
}
