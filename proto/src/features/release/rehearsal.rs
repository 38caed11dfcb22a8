//! When a standby tries its release on a throwaway copy of its data, and what the result counts for.
//!
//! **Invariant.** A result counts only for the release with which it was made, and for a week.

use super::{JobFault, RehearsalSeen, Rehearsed};
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::id::{Digest, NodeId};
use crate::limits::DAY_MS;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::state::State;
use alloc::{format, string::String, vec::Vec};
use core::fmt;

/// The first mesh version in which a failure of the application asks for a rehearsal.
const AFTER_FAILURE_SINCE: MeshVersion = MeshVersion(23);
/// That a report names. The others show once these are mended.
const JOB_FAULTS_MAX: usize = 8;
const EVERY_MS: u64 = 6 * DAY_MS;
const COUNTS_FOR_MS: u64 = 7 * DAY_MS;
/// The pause after a failure. It grows fourfold with each further one.
const RETRY_MS: u64 = 60_000;
const GROWS_TIMES_MAX: u8 = 4;
/// The site gets so many times as long as a move has taken, because the copy runs at a low priority.
const PATIENCE_PER_MOVE: u32 = 5;
/// The least patience, and that without a drill or after a failure.
const PATIENCE_MS: [u32; 2] = [30_000, 180_000];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// At this Unix time in milliseconds.
    Passed(u64),
    /// It is lasting once a second try has failed too: data is copied while it changes.
    Failed { why: String, is_lasting: bool },
    /// Nothing is known of its present release.
    Due,
}

impl JobFault {
    /// By which the operator waives it.
    #[must_use]
    pub fn label(&self) -> &str {
        match self {
            Self::Failed(label) | Self::Killed(label) => label,
        }
    }
}

impl fmt::Display for JobFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(label) => write!(f, "{label} did not keep running"),
            Self::Killed(label) => write!(f, "{label} did not stop in time, and was killed"),
        }
    }
}

impl RehearsalSeen {
    #[must_use]
    pub fn is_due(&self, state: &State, fingerprint: Digest, unix_ms: u64) -> bool {
        let pause_ms = |last: &Rehearsed| match last.failures.checked_sub(1) {
            Some(earlier) => RETRY_MS << (2 * earlier.min(GROWS_TIMES_MAX)),
            None => EVERY_MS,
        };
        let Some(last) = self.of(fingerprint) else { return true };
        let has_skipped_jobs = last.failure.is_none() && last.job_faults.is_none();
        self.is_requested(state) || has_skipped_jobs || unix_ms.abs_diff(last.unix_ms) >= pause_ms(last)
    }

    #[must_use]
    pub const fn is_requested(&self, state: &State) -> bool {
        state.releases.rehearse != 0 && state.releases.rehearse != self.answered
    }

    /// How long the site may take to show its pages.
    #[must_use]
    pub fn patience_ms(&self, state: &State, fingerprint: Digest) -> u32 {
        let [least, most] = PATIENCE_MS;
        let price_ms = state.moves.values().filter_map(|moves| moves.price_ms).max();
        let has_failed = self.of(fingerprint).is_some_and(|last| last.failures > 0);
        price_ms
            .filter(|_| !has_failed)
            .map_or(most, |ms| ms.saturating_mul(PATIENCE_PER_MOVE).clamp(least, most))
    }

    /// `result` has the faults of the jobs if the pages have worked, and otherwise why they have not.
    pub fn record(&mut self, fingerprint: Digest, unix_ms: u64, result: Result<Vec<JobFault>, String>) {
        let earlier_failures = self.of(fingerprint).map_or(0, |last| last.failures);
        let mut last = Rehearsed { fingerprint, unix_ms, failure: None, failures: 0, job_faults: None };
        match result {
            Ok(mut faults) => {
                faults.truncate(JOB_FAULTS_MAX);
                last.job_faults = Some(faults);
            }
            Err(why) => {
                last.failure = Some(why);
                last.failures = earlier_failures.saturating_add(1);
            }
        }
        self.last = Some(last);
    }

    fn of(&self, fingerprint: Digest) -> Option<&Rehearsed> {
        self.last.as_ref().filter(|last| last.fingerprint == fingerprint)
    }
}

impl State {
    /// Whether this server rehearses while it does not serve.
    #[must_use]
    pub fn rehearses(&self, node: NodeId) -> bool {
        self.site.rehearses() && self.has_release(node) && self.release_reference() != Some(node)
    }

    /// What keeps the author of `own` from a rehearsal now, in words that follow its name.
    #[must_use]
    pub fn obstacle_to_rehearsal(&self, own: &Report, holder: Option<&Report>) -> Option<&'static str> {
        let (site, me) = (&self.site, own.from);
        let is_served =
            |holder: &Report| site.endpoints.keys().all(|name| holder.serves_visitors(site, name));
        let has_database = |name| self.databases.get(name).is_some_and(|record| record.synced.contains(&me));
        let has_files = |name| own.files.get(name).is_some_and(|seen| seen.has_all(2));
        if own.holds_any() || !holder.is_some_and(is_served) {
            Some("waits until the pages of the holder work")
        } else if self.is_syncing() || self.quarantines.contains_key(&me) {
            Some("waits for the end of a sync or of its quarantine")
        } else if !site.databases.keys().all(has_database) || !site.files.keys().all(has_files) {
            Some("waits for its copy of the data")
        } else {
            None
        }
    }

    /// On the standby whose report this is. The sandbox has no network, so the holder tells whether visitors could reach that server.
    #[must_use]
    pub fn rehearsal_verdict(&self, report: &Report, holder: Option<&Report>) -> Verdict {
        let last = report
            .release()
            .and_then(|seen| seen.rehearsal.as_ref()?.of(seen.comparison.as_ref()?.fingerprint));
        let Some(last) = last.filter(|last| report.unix_ms.abs_diff(last.unix_ms) < COUNTS_FOR_MS) else {
            return Verdict::Due;
        };
        let mut blocked =
            holder.into_iter().flat_map(|holder| holder.pages.values()).flat_map(|seen| &seen.unforwarded);
        match (&last.failure, blocked.find(|(node, _)| *node == report.from)) {
            (Some(why), _) => Verdict::Failed { why: why.clone(), is_lasting: last.failures > 1 },
            (None, Some((_, port))) => {
                let why = format!("port {port} cannot be reached from outside. Check its firewalls");
                // A forwarder that has just started looks the same.
                Verdict::Failed { why, is_lasting: false }
            }
            (None, None) => Verdict::Passed(last.unix_ms),
        }
    }

    /// The application has failed on a server. A rehearsal there shows when it would work again.
    pub(crate) fn rehearse_after_failure(&mut self, index: u64) {
        if self.version >= AFTER_FAILURE_SINCE && self.site.rehearses() {
            self.releases.rehearse = index;
        }
    }

    /// Whether the author of `report` has passed the last rehearsal that was asked for.
    pub(crate) fn has_passed_rehearsal(&self, report: &Report, holder: Option<&Report>) -> bool {
        let seen = report.release().and_then(|seen| seen.rehearsal.as_ref());
        seen.is_some_and(|seen| !seen.is_requested(self))
            && matches!(self.rehearsal_verdict(report, holder), Verdict::Passed(_))
    }

    pub(crate) fn request_rehearsal(&mut self, index: u64) -> Result<Outcome, Refusal> {
        if !self.site.rehearses() {
            return Err(Reason::NoRehearsal.into());
        }
        self.releases.rehearse = index;
        Ok(Outcome::Done)
    }
}
